//! Combines files into one model: override files, `include` and `extends`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde_json::{Value, json};

use super::convert::Converter;
use super::limits::{MAX_DEPTH, VALUE_COST};
use super::merge::{merge, reset};
use super::reader::Reader;
use super::schema::{PROJECT, SERVICE};
use super::tree::{self, entries, entries_mut, items, text};
use super::yaml::{self, Document};
use super::{Variables, check, dotenv, interpolate};

/// A parsed Compose file.
pub(super) struct Source {
    path: PathBuf,
    pub documents: Vec<Document>,
}

/// The directory and variables with which Compose files are resolved. An included project has its own scope.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub dir: &'a Path,
    pub variables: &'a Variables,
    /// The chain of files whose `include` led to this scope.
    pub parents: &'a [PathBuf],
}

/// Resolves `extends`, reading each referenced file only once.
struct ExtendsResolver<'a, 'h> {
    scope: Scope<'a>,
    reader: &'a mut Reader<'h>,
    files: BTreeMap<PathBuf, Rc<Document>>,
}

/// Merges Compose files into one model, in order.
pub(super) fn model(
    sources: Vec<Source>,
    scope: Scope<'_>,
    reader: &mut Reader<'_>,
) -> Result<Value, String> {
    let mut model = json!({});
    for Source { path, documents } in sources {
        let parents = [scope.parents, &[path]].concat();
        for mut document in documents {
            prepare(&mut document, scope, reader);
            for entry in items(&tree::remove(&mut document.value, "include")) {
                let included = include(entry, Scope { parents: &parents, ..scope }, reader)?;
                let own = std::mem::replace(&mut document.value, included);
                overlay(&mut document.value, own, &document.resets, reader)?;
            }
            ExtendsResolver { scope, reader, files: BTreeMap::new() }.extend_all(&mut document);
            overlay(&mut model, document.value, &document.resets, reader)?;
        }
    }

    tree::remove(&mut model, "version");
    // An `environment` entry without a value is looked up in the variables of the file that declares it.
    for (_, service) in entries_mut(&mut model, "services") {
        for (name, value) in entries_mut(service, "environment").filter(|(_, value)| value.is_null()) {
            *value = scope.variables.get(name).cloned().into();
            reader.budget.spend(text(value).len())?;
        }
    }
    Ok(model)
}

// === impl Source ===

impl Source {
    pub(super) fn read(path: PathBuf, reader: &mut Reader<'_>) -> Result<Self, String> {
        let text = reader.read_required(&path)?;
        Self::parse(path, &text, reader)
    }

    pub(super) fn parse(path: PathBuf, text: &str, reader: &mut Reader<'_>) -> Result<Self, String> {
        let documents =
            yaml::parse(text, &mut reader.budget).map_err(|error| format!("{}: {error}", path.display()))?;
        if documents.iter().any(|document| !document.value.is_object()) {
            return Err(format!("{}: the top level must be a mapping", path.display()));
        }
        Ok(Self { path, documents })
    }
}

// === impl ExtendsResolver ===

impl ExtendsResolver<'_, '_> {
    fn extend_all(&mut self, document: &mut Document) {
        let mut extended = Vec::new();
        for (name, _) in
            entries(&document.value["services"]).filter(|(_, service)| service["extends"].is_object())
        {
            let service = self.service(document, name, 0);
            if let Some(service) = self.reader.record(&format!("services.{name}.extends"), service) {
                extended.push((name.clone(), service));
            }
        }
        for (name, service) in extended {
            document.value["services"][name] = service;
        }
    }

    fn service(&mut self, document: &Document, name: &str, depth: usize) -> Result<Value, String> {
        if depth > MAX_DEPTH {
            return Err(format!(
                "services extend each other in a cycle, or more than {MAX_DEPTH} levels deep"
            ));
        }
        let service =
            document.value["services"].get(name).ok_or_else(|| format!("there is no service `{name}`"))?;
        self.reader.budget.spend(tree::cost(service) + document.resets.len())?;
        let mut service = service.clone();
        let extends = tree::remove(&mut service, "extends");
        if extends.is_null() {
            return Ok(service);
        }
        check::keys(&extends, &["service", "file"])?;

        let file = extends["file"].as_str().map(|path| self.file(Path::new(path))).transpose()?;
        let mut base =
            self.service(file.as_deref().unwrap_or(document), text(&extends["service"]), depth + 1)?;
        let prefix = ["services".to_owned(), name.to_owned()];
        for path in document.resets.iter().filter_map(|path| path.strip_prefix(&prefix)) {
            reset(&mut base, path);
        }
        merge(&mut base, service, &SERVICE);
        Ok(base)
    }

    fn file(&mut self, path: &Path) -> Result<Rc<Document>, String> {
        if let Some(known) = self.files.get(path) {
            return Ok(known.clone());
        }

        let mut whole = Document::default();
        for mut document in Source::read(path.to_owned(), self.reader)?.documents {
            prepare(&mut document, Scope { dir: path.parent().unwrap_or(path), ..self.scope }, self.reader);
            overlay(&mut whole.value, document.value, &document.resets, self.reader)?;
            whole.resets = document.resets;
        }
        let whole = Rc::new(whole);
        self.files.insert(path.to_owned(), whole.clone());
        Ok(whole)
    }
}

fn prepare(document: &mut Document, scope: Scope<'_>, reader: &mut Reader<'_>) {
    interpolate::document(&mut document.value, "", scope.variables, reader);
    document.value = Converter { dir: scope.dir, reader }.value(document.value.take(), &PROJECT, "");
}

fn overlay(
    base: &mut Value,
    over: Value,
    resets: &[Vec<String>],
    reader: &mut Reader<'_>,
) -> Result<(), String> {
    // Charge only a fraction of the usual cost to the work budget: a merge visits the values of both documents, but
    // copies none.
    reader.budget.spend((tree::cost(base) + tree::cost(&over)) / 8 + resets.len())?;
    for path in resets {
        reset(base, path);
    }
    merge(base, over, &PROJECT);
    Ok(())
}

fn include(entry: &Value, scope: Scope<'_>, reader: &mut Reader<'_>) -> Result<Value, String> {
    check::keys(entry, &["path", "env_file", "project_directory"])
        .map_err(|error| format!("include: {error}"))?;
    let paths: Vec<PathBuf> = items(&entry["path"]).map(|path| text(path).into()).collect();
    let first = paths.first().ok_or("include: `path` is missing")?;
    if scope.parents.contains(first) || scope.parents.len() > MAX_DEPTH {
        return Err(format!(
            "{} is included in a cycle, or more than {MAX_DEPTH} levels deep",
            first.display()
        ));
    }

    let dir = entry["project_directory"].as_str().map(Path::new).or_else(|| first.parent()).unwrap_or(first);
    let mut variables = Variables::new();
    if items(&entry["env_file"]).next().is_none() {
        dotenv::File::optional(&dir.join(".env")).read(&[scope.variables], &mut variables, reader)?;
    }
    for path in items(&entry["env_file"]) {
        dotenv::File::required(Path::new(text(path))).read(&[scope.variables], &mut variables, reader)?;
    }
    let copy_cost = scope.variables.iter().map(|(name, value)| VALUE_COST + name.len() + value.len()).sum();
    reader.budget.spend(copy_cost)?;
    variables.extend(scope.variables.clone());

    let sources = paths.iter().map(|path| Source::read(path.clone(), reader)).collect::<Result<_, _>>()?;
    model(sources, Scope { dir, variables: &variables, ..scope }, reader)
}

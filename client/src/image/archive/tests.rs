//! Tests with archives in the formats of Docker's image stores, and with damaged archives.

use std::io::Cursor;

use proptest::prelude::*;
use serde_json::json;

use super::*;

const GZIP: &[u8] = b"\x1f\x8b\x08 compressed";

/// Builds a tar archive. A file whose content starts with `->` becomes a symbolic link to the rest of the content.
fn tar(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        if let Some(target) = content.strip_prefix(b"->") {
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            builder.append_link(&mut header, path, str::from_utf8(target).unwrap()).unwrap();
        } else {
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, path, content.as_slice()).unwrap();
        }
    }
    builder.into_inner().unwrap()
}

fn file(path: &str, content: impl ToString) -> (String, Vec<u8>) {
    (path.to_owned(), content.to_string().into_bytes())
}

fn config(os: &str, architecture: &str, layers: usize) -> Value {
    let diff_ids: Vec<String> = (0..layers).map(|number| format!("sha256:{number:064x}")).collect();
    let ports = json!({"9000/tcp": {}, "53/udp": {}, "10000/tcp": {}, "80": {}});
    json!({"os": os, "architecture": architecture, "config": {"ExposedPorts": ports}, "rootfs": {"diff_ids": diff_ids}})
}

fn legacy(layers: &[Vec<u8>]) -> Vec<(String, Vec<u8>)> {
    let paths: Vec<String> = (0..layers.len()).map(|number| format!("{number}/layer.tar")).collect();
    let mut files: Vec<_> = paths.iter().cloned().zip(layers.iter().cloned()).collect();
    files.push(file("c.json", config("linux", "amd64", layers.len())));
    files.push(file("manifest.json", json!([{"Config": "c.json", "RepoTags": null, "Layers": paths}])));
    files
}

/// Returns the files of an OCI layout as the containerd image store writes it: with a nested index, an attestation, and
/// platforms that were not pulled.
fn layout(architectures: &[&str]) -> Vec<(String, Vec<u8>)> {
    let digest = |name: &str| json!({"digest": format!("sha256:{name}")});
    let mut files = vec![("blobs/sha256/layer".to_owned(), GZIP.to_vec())];
    let mut manifests = vec![digest("absent"), digest("index")];
    let platforms = architectures.iter().map(|architecture| ("linux", *architecture, "layer"));
    for (os, name, layer) in platforms.chain([("unknown", "unknown", "layer"), ("linux", "s390x", "absent")])
    {
        let mut own = digest(&format!("config-{name}"));
        own["mediaType"] = "application/vnd.oci.image.config.v1+json".into();
        files.push(file(&format!("blobs/sha256/config-{name}"), config(os, name, 1)));
        files.push(file(&format!("blobs/sha256/{name}"), json!({"config": own, "layers": [digest(layer)]})));
        manifests.push(digest(name));
    }
    files.push(file("blobs/sha256/index", json!({"manifests": manifests})));
    files.push(file("index.json", json!({"manifests": [digest("index")]})));
    files
}

fn contents<'a>(archive: &'a [u8], image: &Image) -> Vec<&'a [u8]> {
    let range = |Extent { offset, size }| offset as usize..(offset + size) as usize;
    image.layers.iter().map(|layer| &archive[range(layer.extent)]).collect()
}

#[test]
fn a_repeated_layer_is_found_through_its_link() {
    let archive = tar(&legacy(&[b"first".to_vec(), b"->../0/layer.tar".to_vec()]));
    let images = read(Cursor::new(&archive)).unwrap();
    assert_eq!(contents(&archive, &images[0]), [b"first"; 2]);
    assert_eq!(images[0].ports, [80, 9000, 10000]);
    assert_eq!(images[0].layers[1].compression, Compression::None);
}

#[test]
fn a_layout_yields_every_complete_platform_and_no_attestation() {
    let listed = json!([{"Config": "blobs/sha256/config-amd64", "Layers": ["blobs/sha256/layer"]}]);
    for architectures in [&["amd64"][..], &["amd64", "arm64"]] {
        for docker in [None, Some(&listed), Some(&Value::Null)] {
            let mut files = layout(architectures);
            files.extend(docker.map(|listed| file("manifest.json", listed)));
            let archive = tar(&files);
            let images = read(Cursor::new(&archive)).unwrap();
            let found: Vec<_> = images.iter().map(|image| image.platform.architecture.as_str()).collect();
            assert_eq!(found, architectures);
            assert_eq!(contents(&archive, &images[0]), [GZIP]);
            assert_eq!(images[0].layers[0].compression, Compression::Gzip);
        }
    }
}

#[test]
fn an_unusable_archive_gives_a_descriptive_error() {
    let changed = |more: &[(String, Vec<u8>)]| tar(&[&legacy(&[b"layer".to_vec()])[..], more].concat());
    let entry = |config| json!({"Config": config, "Layers": ["0/layer.tar"]});
    let two = [
        file("d.json", format!(" {}", config("linux", "amd64", 1))),
        file("manifest.json", json!([entry("c.json"), entry("d.json")])),
    ];
    for (archive, expected) in [
        (Vec::new(), "no file \"manifest.json\""),
        (vec![b'x'; 1024], "not a tar archive"),
        (GZIP.to_vec(), "decompress it first"),
        (changed(&[])[..514].to_vec(), "truncated"),
        (changed(&[file("0/layer.tar", "->layer.tar")]), "no file \"0/layer.tar\""),
        (changed(&[file("0/layer.tar", "->../../../outside")]), "no file \"0/layer.tar\""),
        (changed(&[file("c.json", config("linux", "amd64", 2))]), "not the configuration"),
        (changed(&[file("c.json", " ".repeat(5 << 20))]), "larger than 4 MiB"),
        (changed(&[file("manifest.json", "[]")]), "no complete image"),
        (changed(&two), "several images for linux/amd64"),
    ] {
        let error = read(Cursor::new(archive)).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

proptest! {
    #[test]
    fn layers_are_found_in_any_order_of_entries(
        (layers, files) in prop::collection::vec(prop::collection::vec(b'a'..=b'z', 0..1100), 0..5)
            .prop_flat_map(|layers| (Just(layers.clone()), Just(legacy(&layers)).prop_shuffle())),
    ) {
        let archive = tar(&files);
        let images = read(Cursor::new(&archive)).unwrap();
        prop_assert_eq!(contents(&archive, &images[0]), layers);
    }

    #[test]
    fn a_damaged_archive_is_rejected_or_its_layers_are_in_bounds(
        is_layout: bool,
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..6),
        end: Option<prop::sample::Index>,
    ) {
        let mut archive = tar(&if is_layout { layout(&["amd64"]) } else { legacy(&[b"layer".to_vec()]) });
        for (at, byte) in changes {
            *at.get_mut(&mut archive) = byte;
        }
        archive.truncate(end.map_or(usize::MAX, |end| end.index(archive.len())));
        for layer in read(Cursor::new(&archive)).into_iter().flatten().flat_map(|image| image.layers) {
            prop_assert!(layer.extent.offset + layer.extent.size <= archive.len() as u64);
        }
    }
}

//! Temporary.
use std::collections::BTreeMap;
use std::sync::LazyLock;
static VALUES: LazyLock<parking_lot::RwLock<BTreeMap<String, usize>>> = LazyLock::new(|| {
    if let Some(path) = std::env::var_os("T_FILE") {
        std::thread::spawn(move || loop {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            *VALUES.write() = text.split(',').filter_map(|it| { let (k, v) = it.split_once('=')?; Some((k.to_owned(), v.parse().ok()?)) }).collect();
            std::thread::sleep(std::time::Duration::from_millis(50));
        });
    }
    parking_lot::RwLock::default()
});
pub(crate) fn tune(name: &str, default: usize) -> usize { VALUES.read().get(name).copied().unwrap_or(default) }

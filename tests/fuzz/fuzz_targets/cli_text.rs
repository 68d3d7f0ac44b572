//! Fuzzes the parsers of the CLI's flag values and of Git remotes, and its filter for text on a terminal.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../../client/src/deploy/repository/remote.rs"]
mod remote;
#[allow(dead_code)]
#[path = "../../../client/src/syntax.rs"]
mod syntax;
#[expect(dead_code)]
#[path = "../../../ctl/src/terminal.rs"]
mod terminal;

fuzz_target!(|text: &str| {
    let _ = (syntax::tag(text), syntax::cluster_setting(text), syntax::port_mapping(text));
    let _ = (
        syntax::placement_strategy(text),
        syntax::placement_constraint(text),
        syntax::capacity_provider(text),
    );
    if let Ok((name, path, _)) = syntax::volume(text) {
        assert_eq!(syntax::volume(&format!("{name}:{path}:ro")), Ok((name, path, true)));
    }
    if let Ok(target) = syntax::path_target(text) {
        assert!(text.starts_with(&target.service) && (target.port != 0 || target.service == text));
    }
    if let Some(remote) = remote::normalise(text) {
        assert!(remote.starts_with('/') || !remote.contains('@'));
    }
    assert!(!terminal::one_line(text).contains(char::is_control));
    for sequence in terminal::filter(&terminal::with_colors(text)).split('\u{1b}').skip(1) {
        assert_eq!(sequence.chars().find(|it| !"[;0123456789".contains(*it)), Some('m'));
    }
});

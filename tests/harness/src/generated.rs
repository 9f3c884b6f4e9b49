//! Pages that tests generate from the code.

use std::fs;

use crate::variable;

const UPDATE: &str = "NARTHEX_UPDATE_DOCS";

/// Fails if `generate` would change the page, whose path is relative to the checkout. With `NARTHEX_UPDATE_DOCS=1` it
/// rewrites the page instead.
pub fn check_generated(page: &str, generate: impl FnOnce(&str) -> String) {
    // Tests run in the folder of their package. A path from the build could be that of another checkout with the same cache.
    let path = format!("../../{page}");
    let old = fs::read_to_string(&path).expect("the page exists");
    let new = generate(&old);
    if variable(UPDATE).is_some() {
        fs::write(&path, new).expect("the page can be written");
        return;
    }
    let only_in = |a: &str, b: &str| Vec::from_iter(a.lines().filter(|line| !b.contains(line))).join("\n");
    assert!(
        new == old,
        "{page} is outdated: run this test with {UPDATE}=1\nto add:\n{}\nto remove:\n{}",
        only_in(&new, &old),
        only_in(&old, &new)
    );
}

//! Runs every target with its corpus and with mutations of it. `fuzz/README.md` explains how to search for more.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use corpus::{Run, TARGETS, target};
use harness::Random;

/// Mutations of each file. With all targets, the test takes some seconds in a debug build.
const MUTATIONS: usize = 24;

/// Cargo runs tests in the folder of the package.
fn fuzz_folder() -> PathBuf {
    PathBuf::from("../../fuzz")
}

fn names_in(folder: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let name = |e: std::io::Result<fs::DirEntry>| e.ok()?.file_name().into_string().ok();
    entries.map(|e| name(e).expect("a file with a name in UTF-8")).collect()
}

/// The files in a target's corpus, with their names.
fn corpus(name: &str) -> Vec<(String, Vec<u8>)> {
    let folder = fuzz_folder().join("corpus").join(name);
    let read = |file: String| {
        let bytes = fs::read(folder.join(&file)).expect("a seed is a file");
        (file, bytes)
    };
    names_in(&folder).into_iter().map(read).collect()
}

fn random_byte(random: &mut Random) -> u8 {
    // Bytes that formats treat specially are more frequent than others.
    const SPECIAL: &[u8] = b"\x00\x01\x7f\x80\xff\n \"\\{}[](),:;=-+.0e9_#&*%";
    if random.one_in(2) { random.pick(SPECIAL) } else { random.bits() as u8 }
}

/// Changes some bytes, cuts, repeats a part, or inserts a part of `other`.
fn mutate(random: &mut Random, bytes: &mut Vec<u8>, other: &[u8]) {
    for _ in 0..=random.below(4) {
        let at = random.index(bytes.len() + 1);
        let end = bytes.len().min(at + random.index(16));
        match random.below(7) {
            0 | 1 if at < bytes.len() => bytes[at] = random_byte(random),
            2 if at < bytes.len() => bytes[at] ^= 1 << random.below(8),
            3 => bytes.insert(at, random_byte(random)),
            4 => drop(bytes.drain(at..end)),
            5 => {
                let part = bytes[at..end].to_vec();
                bytes.splice(at..at, part);
            }
            6 if !other.is_empty() => {
                let from = random.index(other.len());
                let part = &other[from..other.len().min(from + random.index(40))];
                bytes.splice(at..at, part.iter().copied());
            }
            _ => bytes.truncate(at.max(bytes.len() / 2)),
        }
    }
}

/// Prints the input if the target panics.
struct PrintOnPanic<'a> {
    target: &'a str,
    file: &'a str,
    bytes: &'a [u8],
}

impl Drop for PrintOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("target {}, from {}: {:?}", self.target, self.file, String::from_utf8_lossy(self.bytes));
            eprintln!("bytes: {:02x?}", self.bytes);
        }
    }
}

fn run_target(run: Run, target: &str, file: &str, bytes: &[u8]) {
    let input = PrintOnPanic { target, file, bytes };
    run(input.bytes);
}

#[test]
fn every_target_has_a_corpus_and_a_fuzz_target() {
    let fuzz = fuzz_folder();
    let table: BTreeSet<String> = TARGETS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(table.len(), TARGETS.len(), "a name stands twice in the table");
    assert_eq!(names_in(&fuzz.join("corpus")), table, "the folders of fuzz/corpus are not the targets of the table");
    let binaries: BTreeSet<String> = table.iter().map(|name| format!("{name}.rs")).collect();
    assert_eq!(names_in(&fuzz.join("fuzz_targets")), binaries, "fuzz/fuzz_targets are not the targets of the table");
    let manifest = fs::read_to_string(fuzz.join("Cargo.toml")).unwrap();
    let readme = fs::read_to_string(fuzz.join("README.md")).unwrap();
    for name in &table {
        assert!(manifest.contains(&format!("[[bin]]\nname = \"{name}\"\n")), "fuzz/Cargo.toml does not name {name}");
        assert!(readme.contains(&format!("`{name}`")), "fuzz/README.md does not name {name}");
        assert!(!corpus(name).is_empty(), "the corpus of {name} is empty");
    }
    assert_eq!(manifest.matches("[[bin]]").count(), table.len(), "fuzz/Cargo.toml names another target");
}

/// Functions in modules `fuzzing` that are not targets, and why.
const NO_TARGETS: &[(&str, &str)] = &[
    ("block::fuzzing::fuzz_index_and_chunks", "called by fuzz_files, which takes one text of bytes"),
    ("chaos::fuzzing::fuzz_account", "no part of the program: chaos reads its own files; run by its tests"),
    ("chaos::fuzzing::fuzz_request", "no part of the program: chaos reads its own requests; run by its tests"),
    ("exposition::fuzzing::fuzz_cache", "called by fuzz_cached_bodies, which takes one text of bytes"),
];

/// Calls `f` with the crate and the text of every source file below `folder`. `of` is the crate that contains the
/// folder.
fn for_every_source(folder: &Path, of: &str, f: &mut dyn FnMut(&str, &str)) {
    let own = folder.join("Cargo.toml").exists().then(|| folder.file_name().and_then(|name| name.to_str()));
    let of = own.flatten().unwrap_or(of);
    for name in names_in(folder) {
        let path = folder.join(&name);
        if path.is_dir() {
            for_every_source(&path, of, f);
        } else if name.ends_with(".rs") {
            f(of, &fs::read_to_string(&path).expect("a source is text"));
        }
    }
}

#[test]
fn every_function_for_fuzzers_is_in_the_table() {
    let root = fuzz_folder().join("..");
    let mut found = BTreeSet::new();
    for folder in ["benches", "chaos", "crates", "proto", "services", "tests", "tools"] {
        for_every_source(&root.join(folder), "", &mut |of, text| {
            let begins =
                |line: &str| Some(line.trim_start().strip_prefix("pub fn fuzz_")?.split_once('(')?.0.to_owned());
            let of = of.replace('-', "_");
            found.extend(text.lines().filter_map(begins).map(|name| format!("{of}::fuzzing::fuzz_{name}")));
        });
    }
    assert!(found.len() > 50, "the sources are elsewhere: {found:?}");
    let source = fs::read_to_string(root.join("tests/corpus/src/lib.rs")).unwrap();
    let in_table = |name: &str| source.contains(&format!(", {name}),"));
    for (name, _) in NO_TARGETS {
        assert!(found.remove(*name) && !in_table(name), "{name} is gone or is a target");
    }
    let forgotten: Vec<_> = found.iter().filter(|name| !in_table(name)).collect();
    assert!(forgotten.is_empty(), "not in the table of tests/corpus/src/lib.rs: {forgotten:?}");
}

/// Calls `f` for every target; the test fails at the end, so that one run names all targets that fail.
fn for_every_target(f: impl Fn(&str, Run) + std::panic::RefUnwindSafe) {
    let fails = |(name, run): &&(&str, Run)| std::panic::catch_unwind(|| f(name, *run)).is_err();
    let failed: Vec<&str> = TARGETS.iter().filter(fails).map(|(name, _)| *name).collect();
    assert!(failed.is_empty(), "these targets fail: {failed:?}");
}

#[test]
fn every_corpus_runs() {
    for_every_target(|name, run| {
        assert!(std::ptr::fn_addr_eq(target(name), run));
        for (file, bytes) in corpus(name) {
            run_target(run, name, &file, &bytes);
        }
        run_target(run, name, "nothing", b"");
    });
}

#[test]
fn every_corpus_runs_mutated() {
    for_every_target(|name, run| {
        let files = corpus(name);
        let mut random = Random::new(1);
        for (file, bytes) in &files {
            for _ in 0..MUTATIONS {
                let mut bytes = bytes.clone();
                let other = &files[random.index(files.len())].1;
                mutate(&mut random, &mut bytes, other);
                run_target(run, name, file, &bytes);
            }
        }
    });
}

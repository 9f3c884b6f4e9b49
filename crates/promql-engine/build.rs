//! Computes `ENGINE_VERSION` from the sources of parser and engine. Nodes exchange the state of the engine, so they
//! must plan and evaluate in exactly the same way, and many builds share a version number.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::path::{Path, PathBuf};

fn main() -> io::Result<()> {
    let mut files = BTreeSet::new();
    for folder in ["src", "../promql/src", "../model/src"] {
        add_sources(Path::new(folder), &mut files)?;
    }
    let mut hash = DefaultHasher::new();
    for file in files {
        println!("cargo:rerun-if-changed={}", file.display());
        hash.write(&std::fs::read(file)?);
    }
    println!("cargo:rustc-env=ENGINE_VERSION={}-{:016x}", env!("CARGO_PKG_VERSION"), hash.finish());
    Ok(())
}

fn add_sources(folder: &Path, files: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            add_sources(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.insert(path);
        }
    }
    Ok(())
}

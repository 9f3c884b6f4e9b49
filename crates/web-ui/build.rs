//! Writes a table of the built web UI's files, whose names change with each build of the UI.

use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let package = env::var_os("CARGO_MANIFEST_DIR").ok_or("cargo sets CARGO_MANIFEST_DIR")?;
    let dist = Path::new(&package).join("../../ui/dist");
    let out_dir = env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?;
    println!("cargo::rerun-if-changed={}", dist.display());
    let mut table = format!("const INDEX: &[u8] = include_bytes!({:?});\n", existing(&dist.join("index.html"))?);
    table.push_str("const ASSETS: &[(&str, &[u8])] = &[\n");
    for file in assets(&dist.join("assets"))? {
        let name = file.file_stem().and_then(|name| name.to_str()).ok_or("the name of an asset is not UTF-8")?;
        writeln!(table, "    ({name:?}, include_bytes!({file:?})),")?;
    }
    table.push_str("];\n");
    fs::write(Path::new(&out_dir).join("files.rs"), table)?;
    Ok(())
}

fn existing(path: &Path) -> Result<PathBuf, String> {
    fs::canonicalize(path).map_err(|e| format!("{}: {e}; `make ui` builds the web page", path.display()))
}

/// The compressed files, by name.
fn assets(folder: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(existing(folder)?)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "gz") {
            return Err(format!("{} is not compressed; `make ui` builds the web page", path.display()).into());
        }
        files.push(path);
    }
    files.sort();
    Ok(files)
}

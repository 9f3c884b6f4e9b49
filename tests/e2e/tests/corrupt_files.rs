//! Follows the advice that one process gives when a small file prevents its start.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use e2e::narthex::Setup;
use e2e::write::{self, Series};
use harness::now_ms;

#[test]
fn the_advice_for_a_corrupt_file_keeps_the_samples() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?;
    let mut server = setup.start()?;
    write::push(&mut server.client, &[Series::new("pushed", &[]).with_sample(now_ms(), 7.0)])?;
    server.stop()?;
    for (file, advice, command) in [
        ("incarnation", "`log-begun` beside it is one", "cp log-begun incarnation"),
        ("raft/db/CURRENT", "delete this folder and the file `owner`", "rm -r raft owner"),
    ] {
        fs::write(setup.data().join(file), "")?;
        let rejected = Command::new(setup.binary()).args(setup.arguments()).output()?;
        let error = String::from_utf8_lossy(&rejected.stderr);
        ensure!(!rejected.status.success() && error.contains(advice), "{file}: {error}");
        ensure!(Command::new("sh").args(["-c", command]).current_dir(setup.data()).status()?.success());
        let mut server = setup.start()?;
        ensure!(server.number("pushed", now_ms())? == 7.0, "{file}");
        server.stop()?;
    }
    Ok(())
}

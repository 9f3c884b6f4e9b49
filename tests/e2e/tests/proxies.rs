//! The flags for servers that browsers and label proxies reach.

use anyhow::{Result, ensure};
use e2e::narthex::Setup;

#[test]
fn flags_close_the_paths_that_a_label_proxy_passes_on_and_the_writes_of_foreign_pages() -> Result<()> {
    for is_guarded in [false, true] {
        let folder = tempfile::tempdir()?;
        let mut setup = Setup::narthex(folder.path())?;
        if is_guarded {
            setup = setup.with_flag("--web.behind-label-proxy").with_flag("--web.cors.origin=https://grafana");
        }
        let mut server = setup.start()?;
        for _ in 0..2 {
            let forwarded = [("X-Forwarded-For", "127.0.0.2")];
            let status = server.client.request("GET", "/api/v1/alerts/episodes", &forwarded, b"")?.status;
            ensure!(status == if is_guarded { 404 } else { 200 }, "{status}");
        }
        let warnings = server.process.log().matches("until you set --web.behind-label-proxy").count();
        ensure!(warnings == usize::from(!is_guarded), "{warnings} warnings");
        for (origin, is_refused) in [("https://grafana", false), ("https://other", is_guarded)] {
            let status = server.client.request("POST", "/api/v1/write", &[("Origin", origin)], b"")?.status;
            ensure!((status == 403) == is_refused, "{origin}: {status}");
        }
        server.stop()?;
    }
    Ok(())
}

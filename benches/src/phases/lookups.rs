//! The requests that cost Narthex most, relative to Prometheus. They run in the phase `query`, outside its mean.

use std::time::Instant;

use anyhow::Result;
use harness::percent;

use super::running::Running;
use super::{Bench, History, Phase};
use crate::fleet::Fleet;
use crate::report::{Report, Unit, median};
use crate::response::seconds;

pub(super) fn measure(
    bench: &Bench,
    run: usize,
    running: &Running<'_>,
    fleet: &Fleet,
    history: History,
    report: &mut Report,
) -> Result<()> {
    let span = format!("start={}&end={}", seconds(history.start_ms), seconds(history.end_ms()));
    let instances = Vec::from_iter((0..fleet.targets()).step_by(2).map(|target| fleet.instance(target))).join("|");
    let mut client = running.client();
    for (name, route, selector) in [
        ("status of the TSDB", "status/tsdb?", None),
        ("ten series", "series?limit=10&", Some(r#"{job=~".+"}"#.to_owned())),
        ("ten label values", "label/pod/values?limit=10&", None),
        ("search for metric names", "label/__name__/values?", Some(r#"{__name__=~".*disk.*"}"#.to_owned())),
        ("series by a list with dots", "series?", Some(format!(r#"node_load1{{instance=~"{instances}"}}"#))),
    ] {
        let matcher = selector.map(|selector| format!("&match[]={}", percent(&selector))).unwrap_or_default();
        let target = format!("/api/v1/{route}{span}{matcher}");
        let mut times_ms = Vec::new();
        for _ in 0..bench.scale.query_repeats {
            let began = Instant::now();
            client.get(&target)?.success(name)?;
            times_ms.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        report.note(run, running.system, Phase::Query.id(), name, median(&times_ms), Unit::Millis)?;
    }
    Ok(())
}

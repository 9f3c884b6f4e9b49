//! "One alert, once".

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, links};
use crate::random::history::{Fault, History, Page, SERIES, has_role, time_of_day};
use crate::random::schedule::{Kind, OF_LINKS, RESEND_DELAY_MS};

/// Fires in each rule group from the start to the end.
pub const STEADY: &str = "Steady";
/// Fires in each rule group with new labels every few seconds.
pub const PERIODIC: &str = "Periodic";
/// Fires if a series is absent that is there all the time.
pub const NEVER: &str = "Never";
/// Fires while a target has recent samples. Only runs that cut links have it.
pub const SCRAPED: &str = "Scraped";

/// Each alert has one start. No failure resolves an alert or fires one, except those of Narthex about itself. In the
/// end, each group fires new alerts, and the Alertmanager passes them on.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut texts = Vec::new();
    let mut starts = BTreeMap::<&str, BTreeSet<i64>>::new();
    for sent in &history.notifications {
        let labels = &sent.labels;
        let at = time_of_day(sent.received_ms);
        match sent.name.as_str() {
            NEVER => texts.push(format!("{labels} fired at {at}")),
            STEADY if sent.ends_ms <= sent.starts_ms.max(sent.received_ms) => {
                texts.push(format!("{labels} was sent at {at} with the end {}", time_of_day(sent.ends_ms)));
            }
            STEADY | PERIODIC => drop(starts.entry(labels).or_default().insert(sent.starts_ms)),
            _ => {}
        }
    }
    for (labels, starts) in starts.into_iter().filter(|(_, starts)| starts.len() > 1) {
        texts.push(format!("{labels} has the starts {:?}", Vec::from_iter(starts.into_iter().map(time_of_day))));
    }
    for page in history.pages.iter().filter(|page| page.name == STEADY && page.is_resolved) {
        if !follows_faults_of_rulers(history, page) {
            texts.push(format!("the Alertmanager resolved {} at {}", page.labels, time_of_day(page.received_ms)));
        }
    }
    for fault in history.faults.iter().filter(|fault| !is_reported(history, fault)) {
        texts.push(format!("no alert of Narthex reported the outage at {}", time_of_day(fault.began_ms)));
    }
    texts.extend(history.faults.iter().filter_map(|fault| links::resolved(history, fault)));
    texts.into_iter().map(Violation::broken).chain(undelivered(history)).collect()
}

/// Whether Narthex has raised an alert of its own, if the fault needs one.
pub fn is_reported(history: &History, fault: &Fault) -> bool {
    let mut own = history.notifications.iter().filter(|sent| sent.name.starts_with("Narthex"));
    fault.kind != Kind::LongOutage
        || own.any(|sent| fault.lasts_at(sent.received_ms) && sent.ends_ms > sent.received_ms)
}

/// Several faults of rulers in a row may keep a group from being evaluated for longer than its alerts are valid, which
/// is two minutes here instead of four. A cut link is no excuse, because its ruler hands the group over.
fn follows_faults_of_rulers(history: &History, page: &Page) -> bool {
    let from_ms = page.received_ms - 4 * RESEND_DELAY_MS;
    let faults = history.faults.iter().filter(|fault| !OF_LINKS.contains(&fault.kind));
    let of_rulers = faults.filter(|fault| fault.nodes.iter().any(|node| has_role(node, "ruler")));
    let overlap_ms = |fault: &Fault| (fault.ended_ms.min(page.received_ms) - fault.began_ms.max(from_ms)).max(0);
    of_rulers.map(overlap_ms).sum::<i64>() > RESEND_DELAY_MS
}

fn undelivered(history: &History) -> Option<Violation> {
    let calm_ms = history.end.as_ref()?.calm_ms;
    let paged = |name: &str, after_ms: i64| {
        let pages = history.pages.iter().filter(|page| page.name == name && page.received_ms > after_ms);
        let labels: Vec<&str> = pages.filter(|page| !page.is_resolved).map(|page| page.labels.as_str()).collect();
        (0..SERIES).all(|group| labels.iter().any(|labels| labels.contains(&format!("\"i\":\"{group}\""))))
    };
    let is_delivered = paged(STEADY, 0) && paged(PERIODIC, calm_ms);
    (!is_delivered).then(|| Violation::pending("the alerts of a rule group do not reach the webhook".to_owned()))
}

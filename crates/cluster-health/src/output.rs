//! The overview as JSON and as text.

use std::collections::BTreeMap;
use std::fmt;

use health::Severity;
use membership::problems_as_json;
use model::DurationMs;
use serde_json::{Value, json};

use crate::Overview;
use crate::advice::{runbook_path, runbook_text};
use crate::causes::RootCause;
use crate::observation::Liveness;
use crate::summary::{ClusterService, ServiceHealth, Tolerance};

impl Overview {
    /// The member `overview` of `/api/v1/status/cluster`.
    pub fn as_json(&self) -> Value {
        let nodes = BTreeMap::from_iter(self.nodes.iter().map(|(id, liveness)| (id.as_str(), liveness.as_str())));
        let (tolerance, reason) = self.tolerance.parts();
        let mut data = json!({
            "confirmed": self.is_confirmed,
            "nodes": nodes,
            "canLoseNode": { "state": tolerance, "reason": reason },
            "causes": Vec::from_iter(self.causes.iter().map(cause_as_json)),
        });
        for (service, status) in &self.services {
            // The web UI of earlier versions fails on a state that it does not know.
            let is_configured = status.health != ServiceHealth::NotConfigured;
            let state = if is_configured { status.health } else { ServiceHealth::Unknown };
            data[service.as_str().to_lowercase()] =
                json!({ "state": state.as_str(), "reason": status.reason, "configured": is_configured });
        }
        data
    }
}

fn cause_as_json(cause: &RootCause) -> Value {
    json!({
        "title": cause.title,
        "severity": cause.severity.as_str(),
        "impacts": cause.impacts,
        "advice": cause.lead.advice,
        "commands": cause.commands,
        "runbook": runbook_path(cause.lead.name.as_str()),
        "runbookText": runbook_text(cause.lead.name.as_str()),
        "problems": problems_as_json(&cause.problems),
    })
}

/// Writes the summary, and a paragraph for each cause that is more than a notice. It omits text that the problem lines
/// already have, because scripts count those lines. The exception is advice whose command needs flags.
impl fmt::Display for Overview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (service, status) in &self.services {
            write_row(f, service.as_str(), &status.health.as_str().to_uppercase(), status.reason.as_deref())?;
        }
        let counts = [Liveness::Up, Liveness::Unknown, Liveness::Down].map(|liveness| {
            format!("{} {}", self.nodes.values().filter(|node| **node == liveness).count(), liveness.as_str())
        });
        write_row(f, "Nodes", &counts.join(", "), None)?;
        let (tolerance, reason) = self.tolerance.parts();
        write_row(f, "Can lose a node", &tolerance.to_uppercase(), reason)?;
        if !self.is_confirmed {
            let age = self.age.map(|age| format!("{} ago", DurationMs::secs(age.as_secs().cast_signed())));
            write_row(f, "Last confirmed", age.as_deref().unwrap_or("unknown"), None)?;
        }
        for cause in self.causes.iter().filter(|cause| cause.severity < Severity::Info) {
            writeln!(f, "\n{}: {}", cause.severity.as_str().to_uppercase(), cause.title)?;
            let is_description =
                |text: &String| cause.problems.iter().any(|listed| listed.problem.description == *text);
            for impact in cause.impacts.iter().filter(|impact| !is_description(impact)) {
                writeln!(f, "  {impact}")?;
            }
            if cause.commands.iter().any(|command| !cause.lead.advice.contains(command)) {
                writeln!(f, "  {}\n    {}", cause.lead.advice, cause.commands.join("\n    "))?;
            }
            writeln!(f, "  Runbook: {}", runbook_path(cause.lead.name.as_str()))?;
        }
        Ok(())
    }
}

fn write_row(f: &mut fmt::Formatter<'_>, name: &str, state: &str, reason: Option<&str>) -> fmt::Result {
    match reason {
        Some(reason) => writeln!(f, "{name:16} {state:9} {reason}"),
        None => writeln!(f, "{name:16} {state}"),
    }
}

impl ClusterService {
    fn as_str(self) -> &'static str {
        match self {
            ClusterService::Writes => "Writes",
            ClusterService::Queries => "Queries",
            ClusterService::Alerting => "Alerting",
        }
    }
}

impl ServiceHealth {
    fn as_str(self) -> &'static str {
        match self {
            ServiceHealth::Failing => "failing",
            ServiceHealth::Unknown => "unknown",
            ServiceHealth::Degraded => "degraded",
            ServiceHealth::NotConfigured => "not configured",
            ServiceHealth::Ok => "ok",
        }
    }
}

impl Liveness {
    fn as_str(self) -> &'static str {
        match self {
            Liveness::Up => "up",
            Liveness::Unknown => "unknown",
            Liveness::Down => "down",
        }
    }
}

impl Tolerance {
    fn parts(&self) -> (&'static str, Option<&str>) {
        match self {
            Tolerance::Yes => ("yes", None),
            Tolerance::No(reason) => ("no", Some(reason)),
            Tolerance::Unknown => ("unknown", None),
        }
    }
}

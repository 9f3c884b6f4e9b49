//! The commands and the runbook of a problem.

use std::path::PathBuf;

/// The runbooks are embedded, because the web UI contacts no other server.
const RUNBOOKS: &str = include_str!("../../../docs/runbooks.md");

/// The flags with which `narthex admin` reaches this cluster.
#[derive(Clone, Debug)]
pub struct AdminFlags {
    pub control_plane: Vec<String>,
    pub cluster_name: String,
    pub grpc_config_file: Option<PathBuf>,
}

impl AdminFlags {
    /// The command of a problem, completed for a shell.
    pub(crate) fn complete(&self, command: &str) -> String {
        let mut words = Vec::from_iter(command.split_whitespace().map(str::to_owned));
        // `admin senders` calls the HTTP API.
        if command.starts_with("narthex admin ") && !command.starts_with("narthex admin senders") {
            words.extend(self.words());
        }
        Vec::from_iter(words.into_iter().map(shell_quote)).join(" ")
    }

    fn words(&self) -> Vec<String> {
        let mut words = vec![format!("--cluster.control-plane={}", self.control_plane.join(","))];
        if self.cluster_name != "narthex" {
            words.push(format!("--cluster.name={}", self.cluster_name));
        }
        if let Some(file) = &self.grpc_config_file {
            words.push(format!("--grpc.config.file={}", file.display()));
        }
        words
    }
}

fn shell_quote(word: String) -> String {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:=/".contains(c));
    if is_plain { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

pub(crate) fn runbook_path(name: &str) -> String {
    format!("docs/runbooks.md#{}", name.to_lowercase())
}

/// The Markdown of a runbook. Consecutive headings share one text.
pub(crate) fn runbook_text(name: &str) -> Option<String> {
    let (_, rest) = RUNBOOKS.split_once(&format!("\n### {name}\n"))?;
    let lines = rest.lines().skip_while(|line| line.is_empty() || line.starts_with("### "));
    Some(Vec::from_iter(lines.take_while(|line| !line.starts_with("##"))).join("\n").trim_end().to_owned())
}

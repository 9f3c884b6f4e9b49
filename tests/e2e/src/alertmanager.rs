//! A fake Alertmanager that records the alerts it gets, and help to start the real one.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// The newest `endsAt` of each alert, by its labels and `startsAt`.
pub type Alerts = BTreeMap<(String, String), String>;

#[derive(Clone, Default)]
pub struct Alertmanager {
    alerts: Arc<Mutex<Alerts>>,
    /// The labels of alerts whose end was moved to an earlier time.
    resolved: Arc<Mutex<Vec<String>>>,
    /// The newest `generatorURL` by the name of the alert.
    links: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Alertmanager {
    /// Starts a server that runs until the test process ends. Returns it with its host:port.
    pub fn start() -> Result<(Alertmanager, String)> {
        let listener = TcpListener::bind("127.0.0.1:0").context("listen")?;
        let address = listener.local_addr()?.to_string();
        let alertmanager = Alertmanager::default();
        let own = alertmanager.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let own = own.clone();
                // The client notices a broken connection.
                std::thread::spawn(move || own.serve(&stream).ok());
            }
        });
        Ok((alertmanager, address))
    }

    /// What was received so far.
    pub fn alerts(&self) -> Alerts {
        self.alerts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The labels of the alerts that have resolved so far.
    pub fn resolved(&self) -> Vec<String> {
        self.resolved.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The link of the last alert with this name.
    pub fn link(&self, alertname: &str) -> Option<String> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner).get(alertname).cloned()
    }

    fn serve(&self, mut stream: &TcpStream) -> Result<()> {
        let mut input = BufReader::new(stream);
        loop {
            let mut line = String::new();
            let mut length = 0;
            while line != "\r\n" {
                line.clear();
                if input.read_line(&mut line)? == 0 {
                    return Ok(());
                }
                if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse()?;
                }
            }
            let mut body = vec![0; length];
            input.read_exact(&mut body)?;
            self.receive(&serde_json::from_slice(&body)?)?;
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
        }
    }

    fn receive(&self, posted: &Value) -> Result<()> {
        let mut alerts = self.alerts.lock().unwrap_or_else(PoisonError::into_inner);
        for alert in posted.as_array().context("not a list")? {
            let date = |name: &str| alert[name].as_str().map(str::to_owned).with_context(|| format!("no {name}"));
            let end = date("endsAt")?;
            let before = alerts.insert((alert["labels"].to_string(), date("startsAt")?), end.clone());
            if before.is_some_and(|before| end < before) {
                self.resolved.lock().unwrap_or_else(PoisonError::into_inner).push(alert["labels"].to_string());
            }
            if let Some((name, link)) = alert["labels"]["alertname"].as_str().zip(alert["generatorURL"].as_str()) {
                self.links.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), link.to_owned());
            }
        }
        Ok(())
    }
}

/// Debian's Alertmanager reads its templates below /usr/share, where they are only if it is installed. Writes a copy of
/// the binary with a relative path of the same length, and returns it with the folder in which it finds them.
pub fn relocate(binary: &Path, folder: &Path) -> Result<(PathBuf, PathBuf)> {
    let copy = folder.join("alertmanager.bin");
    let root = binary.ancestors().nth(3).context("the program's folder")?;
    // The shell writes the file, because a process cannot execute a file that it has open for writing.
    let script = "sed 's#/usr/share/prometheus/alertmanager#usr/share//prometheus/alertmanager#g' \"$0\" >\"$1\" && chmod +x \"$1\"";
    let status = Command::new("sh").args(["-c", script]).args([binary, &copy]).status().context("run sh")?;
    ensure!(status.success(), "copy {}: {status}", binary.display());
    Ok((copy, root.to_path_buf()))
}

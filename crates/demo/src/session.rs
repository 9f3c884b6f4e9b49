//! The course of a demo: its start, the commands of a user or of the random schedule, and the verdict.

use std::time::{Duration, Instant};

use canary::{Canary, CanaryVerdict, ServerUrls};
use rand::seq::SliceRandom;
use tokio::time::{sleep, timeout};

use crate::nodes::{DemoNode, DemoNodes};
use crate::observer::Observer;
use crate::screen::Screen;
use crate::{Error, Options, failed};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for the start, a repair or a drain.
const PATIENCE: Duration = Duration::from_secs(120);
/// Timeout for alerts to resolve. Longer than any hold after an outage.
const ALERT_PATIENCE: Duration = Duration::from_secs(180);
/// Longer than a lease, so that other nodes take over the targets and rules.
const FAULT_DURATION: Duration = Duration::from_secs(20);
const CALM_DURATION: Duration = Duration::from_secs(3);

const HELP: &str = "  kill N    ends node N with SIGKILL
  pause N   freezes it with SIGSTOP
  wipe N    kills it and deletes its disk
  cut N     breaks the links from all other nodes to it
  start N   undoes any of these
  add       starts a spare; three spares form a new group
  drain N   moves the samples and the vote of node N to a spare
  status    shows the health of the cluster, and the URLs of its nodes
  quit      prints the verdict and deletes everything";

struct Session<'a> {
    nodes: DemoNodes,
    observer: Observer,
    screen: &'a Screen,
    canary: &'a Canary,
    ready_at: Instant,
}

/// Runs the demo until it ends or `stop` resolves, and prints the verdict.
pub async fn run(options: Options, stop: impl Future) -> Result<CanaryVerdict, Error> {
    let mut stop = std::pin::pin!(stop);
    let screen = Screen::new();
    let mut nodes = DemoNodes::start_cluster(options.binary, options.address)?;
    screen.event(&format!("starting {} nodes in {}", nodes.all.len(), nodes.sandbox.path("").display()));
    let mut observer = Observer::new(options.client);
    tokio::select! {
        // Cancel-safe because the cluster is deleted.
        repaired = until_repaired(&mut nodes, &mut observer, |_| ()) => repaired?,
        _ = &mut stop => return Err(Error::Stopped),
    }
    screen.event(&format!("two groups are ready: http://{}/", nodes.all[0].http));
    for node in &nodes.all {
        screen.text(&node.describe());
    }

    let canary = Canary::new(options.canary);
    let mut session = Session { nodes, observer, screen: &screen, canary: &canary, ready_at: Instant::now() };
    session.update_servers();
    let commands = async {
        match options.chaos {
            Some(duration) => session.draw_faults(duration).await,
            None => session.prompt().await,
        }
    };
    let until_stopped = async {
        tokio::select! {
            // Cancel-safe because the cluster is only read afterwards.
            result = commands => result,
            _ = stop => Ok(()),
        }
    };
    let result = canary.run_during(until_stopped).await;
    screen.close_prompt();
    screen.event(&session.scrapes().await);
    screen.event("reading the samples once more");
    let verdict = canary.finish().await;
    match result {
        // A lost sample matters more than any other failure.
        Err(error) if verdict.example.is_none() => return Err(error),
        Err(error) => screen.text(&error.to_string()),
        Ok(()) => {}
    }
    screen.text(&verdict.to_string());
    Ok(verdict)
}

impl Session<'_> {
    /// Breaks one node at a time, which the cluster promises to survive.
    async fn draw_faults(&mut self, duration: Duration) -> Result<(), Error> {
        let began = Instant::now();
        let mut faults = vec!["kill", "pause", "wipe"];
        faults.shuffle(&mut rand::rng());
        // Two minutes may end before the fourth fault.
        faults.insert(rand::random_range(0..faults.len()), "cut");
        for fault in faults.iter().cycle() {
            self.watch(CALM_DURATION).await?;
            let name = self.nodes.all[rand::random_range(0..self.nodes.all.len())].name.clone();
            self.execute(&format!("{fault} {name}")).await?;
            self.watch(FAULT_DURATION.min(duration.saturating_sub(began.elapsed()))).await?;
            self.screen.event(&self.canary.verdict().counts.to_string());
            self.execute(&format!("start {name}")).await?;
            until_repaired(&mut self.nodes, &mut self.observer, |change| self.screen.event(change)).await?;
            self.until_alerts_resolve().await?;
            if began.elapsed() + CALM_DURATION >= duration {
                break;
            }
        }
        Ok(())
    }

    async fn until_alerts_resolve(&mut self) -> Result<(), Error> {
        let began = Instant::now();
        while self.observer.has_firing_alerts {
            if began.elapsed() >= ALERT_PATIENCE {
                return Err(Error::NotResolved(ALERT_PATIENCE));
            }
            self.watch(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    async fn scrapes(&self) -> String {
        self.observer.scrapes(&self.nodes.all, self.ready_at.elapsed()).await
    }

    async fn prompt(&mut self) -> Result<(), Error> {
        self.screen.text(HELP);
        let mut lines = self.screen.open_prompt().map_err(failed("read standard input"))?;
        loop {
            let result = match timeout(POLL_INTERVAL, lines.recv()).await {
                Ok(Some(line)) if !matches!(line.trim(), "quit" | "exit") => self.execute(&line).await,
                Ok(_) => return Ok(()),
                Err(_) => self.watch(Duration::ZERO).await,
            };
            if let Err(error) = result {
                self.screen.event(&error.to_string());
            }
        }
    }

    async fn execute(&mut self, line: &str) -> Result<(), Error> {
        self.screen.event(&format!("> {}", line.escape_debug()));
        let nodes = &mut self.nodes;
        match Vec::from_iter(line.split_whitespace())[..] {
            ["kill", name] => nodes.find(name).map(|index| nodes.all[index].kill())?,
            ["pause", name] => nodes.find(name).and_then(|index| nodes.all[index].pause())?,
            ["wipe", name] => nodes.wipe(nodes.find(name)?)?,
            ["cut", name] => {
                nodes.all[nodes.find(name)?].firewall.set_closed(true);
                // No node may notice a short cut, but its end is reported.
                self.watch(Duration::ZERO).await?;
            }
            ["start", name] => nodes.start(nodes.find(name)?)?,
            ["add"] => {
                let index = nodes.add()?;
                nodes.start(index)?;
                self.screen.text(&nodes.all[index].describe());
            }
            ["drain", name] => self.drain(self.nodes.find(name)?).await?,
            [] | ["status"] => {
                self.screen.text(&self.observer.summary());
                self.print_nodes();
                self.screen.text(&self.scrapes().await);
                self.screen.text(&self.canary.verdict().counts.to_string());
            }
            [command @ ("kill" | "pause" | "wipe" | "cut" | "start" | "drain"), ..] => {
                return Err(Error::Rejected(format!("name one node, as in `{command} 2`")));
            }
            ["help"] => self.screen.text(HELP),
            _ => return Err(Error::Rejected(format!("unknown command; these exist:\n{HELP}"))),
        }
        self.update_servers();
        Ok(())
    }

    async fn drain(&mut self, index: usize) -> Result<(), Error> {
        self.watch(Duration::ZERO).await?;
        let name = &self.nodes.all[index].name;
        if self.observer.is_spare(name) {
            return Err(Error::Rejected(format!("{name} is a spare: drain a member of a group")));
        }
        let no_spare = || Error::Rejected("no spare is up: `add` one, and wait until it is up".to_owned());
        let spare = self.nodes.all.iter().position(|node| self.observer.is_spare(&node.name)).ok_or_else(no_spare)?;
        let done = format!("{} has replaced {}", self.nodes.all[spare].name, self.nodes.all[index].name);
        let unfinished = |_| Error::Rejected("the drain is unfinished: start all nodes".to_owned());
        // The node exits during its drain, which is no reason for an alert.
        self.nodes.write_targets(Some(&self.nodes.all[index].name))?;
        let drained = timeout(PATIENCE, self.nodes.drain(index, spare)).await;
        self.nodes.write_targets(None)?;
        drained.map_err(unfinished)??;
        self.screen.event(&done);
        Ok(())
    }

    /// Prints the changes in the cluster for `duration`. Polls at least once.
    async fn watch(&mut self, duration: Duration) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            self.nodes.check_running()?;
            for change in self.observer.observe(&self.nodes.all).await {
                self.screen.event(&change);
            }
            let verdict = self.canary.verdict();
            if let Some(change) = self.observer.observe_writes(&verdict.writes) {
                self.screen.event(&change);
            }
            self.screen.show_counts(verdict.counts);
            if began.elapsed() >= duration {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn print_nodes(&self) {
        for node in &self.nodes.all {
            self.screen.text(&node.describe());
        }
    }

    /// Gives the canary all nodes, including broken ones, so that it has to fail over as any client does.
    fn update_servers(&self) {
        let server = |node: &DemoNode| ServerUrls {
            write_url: format!("http://{}/api/v1/write", node.http),
            query_url: format!("http://{}/api/v1/query", node.http),
        };
        self.canary.set_servers(self.nodes.all.iter().map(server).collect());
    }
}

async fn until_repaired(nodes: &mut DemoNodes, observer: &mut Observer, report: impl Fn(&str)) -> Result<(), Error> {
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        sleep(POLL_INTERVAL).await;
        nodes.check_running()?;
        for change in observer.observe(&nodes.all).await {
            report(&change);
        }
        if observer.is_repaired {
            return Ok(());
        }
    }
    Err(Error::NotRepaired(PATIENCE))
}

//! Flags for monitoring objects of a Kubernetes cluster.

use std::path::PathBuf;

use active_config::ActiveConfig;
use clap::Args;
use config::KubernetesAccess;
use discovery::{MonitorSelection, Monitors};

#[derive(Args, Debug, Clone)]
pub(crate) struct KubernetesFlags {
    /// Load scrape jobs and rules from the ServiceMonitor, PodMonitor, Probe, ScrapeConfig and PrometheusRule objects
    /// of Kubernetes.
    #[arg(long = "kubernetes.monitors")]
    pub(crate) monitors: bool,
    /// Load only objects whose labels match this selector, such as team=shop.
    #[arg(long = "kubernetes.monitors.selector", value_name = "SELECTOR", requires = "monitors")]
    pub(crate) monitors_selector: Option<String>,
    /// Load only objects in namespaces whose labels match this selector.
    #[arg(long = "kubernetes.monitors.namespace-selector", value_name = "SELECTOR", requires = "monitors")]
    pub(crate) namespace_selector: Option<String>,
    /// Comma-separated namespaces whose objects may reference local files; * for all. By default, none may.
    #[arg(
        long = "kubernetes.monitors.file-namespaces",
        value_name = "NAMES",
        value_delimiter = ',',
        value_parser = |name: &str| Ok::<_, std::convert::Infallible>(name.trim().to_owned()),
        requires = "monitors"
    )]
    pub(crate) file_namespaces: Vec<String>,
    /// Kubeconfig file for --kubernetes.monitors when running outside a pod.
    #[arg(long = "kubernetes.kubeconfig", value_name = "FILE", requires = "monitors")]
    pub(crate) kubeconfig: Option<PathBuf>,
}

impl KubernetesFlags {
    /// Adds monitoring objects to the configuration, if the flags say so.
    pub(crate) async fn follow(
        &self,
        config: &ActiveConfig,
        discovery: &discovery::Dependencies,
    ) -> anyhow::Result<()> {
        if self.monitors {
            let selection = MonitorSelection {
                labels: self.monitors_selector.clone().unwrap_or_default(),
                namespace_labels: self.namespace_selector.clone().unwrap_or_default(),
                file_namespaces: self.file_namespaces.clone(),
            };
            config.add_monitors(Monitors::start(self.access(), selection, discovery)?).await;
        }
        Ok(())
    }

    /// How the API server is reached.
    fn access(&self) -> KubernetesAccess {
        match &self.kubeconfig {
            Some(file) => KubernetesAccess::Kubeconfig(file.to_string_lossy().into_owned()),
            None => KubernetesAccess::ServiceAccount,
        }
    }
}

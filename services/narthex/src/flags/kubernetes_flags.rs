//! Flags for monitoring objects of a Kubernetes cluster.

use std::path::PathBuf;

use active_config::ActiveConfig;
use clap::Args;
use config::KubernetesAccess;
use discovery::Monitors;

#[derive(Args, Debug, Clone)]
pub(crate) struct KubernetesFlags {
    /// Take jobs and rules from the ServiceMonitor, PodMonitor, Probe, ScrapeConfig and PrometheusRule objects of
    /// Kubernetes.
    #[arg(long = "kubernetes.monitors")]
    pub(crate) monitors: bool,
    /// How to reach Kubernetes for --kubernetes.monitors outside of a pod.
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
            config.add_monitors(Monitors::start(self.access(), discovery)?).await;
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

//! Redoubt's Kubernetes operator. See the README in this package for how it works.

mod api;
mod conditions;
mod config;
mod decide;
mod error;
mod kubernetes;
mod manifests;
mod observe;
mod quantity;
mod reconcile;
mod record;
mod refusals;
mod report;
mod schedule;
mod snapshots;
mod sql;

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::events::Recorder;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use kubernetes::{NamespaceClient, NamespacedObject};
use reconcile::ReconcileCache;
use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

const USAGE: &str = "\
redoubt-operator run SERVER_IMAGE [NAMESPACE]   manages the Clusters of one namespace, or of all
redoubt-operator crds                           prints the CustomResourceDefinitions
redoubt-operator --version";
/// How long a cluster's cached state is kept without a reconcile pass. After that long, either the cluster has been
/// deleted or the cached state is too old to be trusted.
const CACHE_LIFETIME: Duration = Duration::from_secs(60);

/// The state shared by all reconcile passes.
struct Operator {
    client: Client,
    recorder: Recorder,
    /// The default image, for clusters that do not specify one.
    server_image: String,
    started_at: Instant,
    caches: Mutex<HashMap<String, (ReconcileCache, Instant)>>,
}

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["crds"] => print!("{}", api::definitions()),
        ["--version"] => println!("redoubt-operator {}", env!("CARGO_PKG_VERSION")),
        ["--help" | "-h"] => println!("{USAGE}"),
        ["run", image, ref namespace @ ..] if namespace.len() <= 1 => {
            if let Err(error) = run(image, namespace.first().copied()) {
                eprintln!("redoubt-operator: {error}");
                return ExitCode::FAILURE;
            }
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}

/// Runs the controllers until SIGTERM. It then exits immediately, which is safe because every step can be interrupted.
#[tokio::main(flavor = "current_thread")]
async fn run(server_image: &str, namespace: Option<&str>) -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_target(false).init();
    let client = Client::try_default().await?;
    let operator = Arc::new(Operator {
        recorder: Recorder::new(client.clone(), manifests::MANAGER_NAME.into()),
        client,
        server_image: server_image.into(),
        started_at: Instant::now(),
        caches: Mutex::default(),
    });
    let cluster_of = |pod: Pod| {
        Some(ObjectRef::new(pod.labels().get(manifests::CLUSTER_LABEL)?).within(&pod.namespace()?))
    };
    let clusters = Controller::new(operator.api(namespace), watcher::Config::default())
        .watches(
            operator.api(namespace),
            watcher::Config::default().labels(manifests::CLUSTER_LABEL),
            cluster_of,
        )
        .with_config(controller::Config::default().debounce(Duration::from_millis(500)))
        .run(reconcile::reconcile, retry_after_error, operator.clone());
    let snapshots = Controller::new(operator.api(namespace), watcher::Config::default()).run(
        snapshots::reconcile,
        retry_after_error,
        operator.clone(),
    );
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        () = clusters.for_each(log_watch_failure) => {}
        () = snapshots.for_each(log_watch_failure) => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

fn retry_after_error<K: NamespacedObject>(object: Arc<K>, error: &error::Error, _: Arc<Operator>) -> Action {
    tracing::warn!(namespace = object.namespace(), name = object.name_any(), %error, "reconciliation failed");
    Action::requeue(Duration::from_secs(5))
}

async fn log_watch_failure<T>(outcome: Result<T, controller::Error<error::Error, watcher::Error>>) {
    if let Err(controller::Error::QueueError(error)) = outcome {
        tracing::warn!(%error, "a watch has failed");
    }
}

impl Operator {
    fn api<K: NamespacedObject>(&self, namespace: Option<&str>) -> Api<K> {
        namespace
            .map_or_else(|| Api::all(self.client.clone()), |name| Api::namespaced(self.client.clone(), name))
    }

    fn namespace_client(&self, object: &impl NamespacedObject) -> NamespaceClient {
        NamespaceClient {
            client: self.client.clone(),
            recorder: self.recorder.clone(),
            name: object.namespace().unwrap_or_default(),
        }
    }

    fn take_cache(&self, uid: &str) -> ReconcileCache {
        let mut memories = self.caches.lock().expect("nothing panics under it");
        memories.retain(|_, (_, kept)| kept.elapsed() < CACHE_LIFETIME);
        memories.remove(uid).map(|(memory, _)| memory).unwrap_or_default()
    }

    fn store_cache(&self, uid: String, memory: ReconcileCache) {
        self.caches.lock().expect("nothing panics under it").insert(uid, (memory, Instant::now()));
    }
}

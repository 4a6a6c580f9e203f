//! One reconcile pass over a Cluster: observe it, accept or reject its spec, take one step, and update its status.

mod accept;
mod contents;
mod deletion;
mod members;

use crate::api::{Cluster, ClusterStatus, DeletionPolicy};
use crate::decide::{Health, MemberKind, ObservedState};
use crate::error::{Error, Result};
use crate::kubernetes::NamespaceClient;
use crate::manifests::{Manifests, ROLE_LABEL};
use crate::observe::ClusterView;
use crate::record::{ClusterRecord, digest};
use crate::report::ReportHistory;
use crate::{Operator, conditions};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const UNSETTLED_REQUEUE_INTERVAL: Duration = Duration::from_secs(3);
const SETTLED_REQUEUE_INTERVAL: Duration = Duration::from_secs(15);
/// How often objects are reapplied, in case they have been changed or deleted externally.
const REAPPLY_INTERVAL: Duration = Duration::from_secs(60);

/// State that is cached between the reconcile passes of one cluster. Losing it only costs time.
#[derive(Default)]
pub struct ReconcileCache {
    report_history: ReportHistory,
    /// For each Kubernetes object, its digest and the time when it was last applied.
    applied_digests: HashMap<String, (String, Instant)>,
    /// The digest of the roles, passwords and databases that were last applied.
    applied_roles_digest: String,
    /// The pod that returned the most recent status report.
    last_reporting_pod: Option<String>,
}

struct ReconcilePass<'a> {
    operator: &'a Operator,
    namespace: &'a NamespaceClient,
    cluster: &'a Cluster,
    cache: &'a mut ReconcileCache,
    record: ClusterRecord,
    /// The operator's persistent record of the cluster as stored in the ConfigMap, with its resource version. `None`
    /// until a first spec is accepted.
    stored_record: Option<(ClusterRecord, Option<String>)>,
    view: ClusterView,
}

pub async fn reconcile(cached: Arc<Cluster>, operator: Arc<Operator>) -> Result<Action> {
    let namespace = &operator.namespace_client(&*cached);
    let Some(cluster) = &namespace.get::<Cluster>(&cached.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let (uid, stored_record) =
        (cluster.uid().unwrap_or_default(), namespace.read_cluster_record(&cluster.name_any()).await?);
    let record = stored_record.clone().map_or_else(|| ClusterRecord::initial(cluster), |(record, _)| record);
    let mut memory = operator.take_cache(&uid);
    let mut pass = ReconcilePass {
        operator: &operator,
        namespace,
        cluster,
        cache: &mut memory,
        record,
        stored_record,
        view: ClusterView::default(),
    };
    let is_settled =
        if cluster.metadata.deletion_timestamp.is_some() { pass.finalize().await } else { pass.run().await };
    operator.store_cache(uid, memory);
    Ok(Action::requeue(if is_settled? { SETTLED_REQUEUE_INTERVAL } else { UNSETTLED_REQUEUE_INTERVAL }))
}

impl ReconcilePass<'_> {
    /// Runs all steps of the reconcile pass, and returns whether the cluster has reached its desired state. Each step
    /// runs even if another fails, because a rejected spec or a failing script must not delay a repair.
    async fn run(&mut self) -> Result<bool> {
        self.namespace
            .set_finalizer(self.cluster, self.cluster.spec.deletion_policy != DeletionPolicy::Retain)
            .await?;
        self.observe_cluster().await?;
        let accepted = self.accept_spec().await;
        let mut steps = vec![accepted.clone()];
        let mut outcomes = vec![("Accepted", accepted)];
        if self.stored_record.is_some() {
            steps.push(self.restore_configuration().await);
            steps.push(self.reconcile_members().await);
            steps.push(self.resize_claims(&self.record.spec.storage.clone(), false).await);
            steps.push(self.upgrade_postgres().await);
            steps.push(self.record_source_snapshot().await);
            if let Some(writer) = self.serving_writer() {
                steps.push(self.apply_roles(&writer).await);
                steps.push(self.renew_secrets(&writer).await);
                steps.push(self.detach_clone(&writer).await);
                steps.push(self.apply_snapshot_schedule().await);
            }
            if let Some(import) = self.record.spec.import().cloned() {
                outcomes.push(("Imported", self.advance_import(&import).await));
            }
            outcomes
                .extend(self.record.spec.archive.is_some().then(|| ("Archiving", self.check_archiving())));
            steps.push(self.remove_finished_tasks().await);
            self.save_record().await?;
        }
        let first_failure =
            steps.into_iter().filter_map(Result::err).min_by_key(|error| matches!(error, Error::Waiting(_)));
        let is_settled = first_failure.is_none();
        outcomes.extend([("Ready", self.check_ready()), ("Settled", first_failure.map_or(Ok(()), Err))]);
        self.write_status(&outcomes).await.map(|()| is_settled)
    }

    fn manifests(&self) -> Manifests<'_> {
        Manifests { cluster: self.cluster, record: &self.record }
    }

    fn observed_state(&self) -> ObservedState {
        self.view.observed_state(&self.manifests(), &self.cache.report_history)
    }

    fn serving_writer(&self) -> Option<String> {
        self.observed_state()
            .writer()
            .filter(|seat| seat.has_health(Health::Serving))
            .map(|seat| seat.name.clone())
    }

    /// Returns a pod in which commands can be run against the cluster.
    fn any_member_pod(&self) -> Result<String> {
        let pod = self.view.report.as_ref().map(|(pod, _)| pod.clone());
        pod.ok_or_else(|| Error::Waiting("waiting for a member to answer".into()))
    }

    /// Writes the operator's record of the cluster to its ConfigMap if it has changed. Fails if another operator has
    /// written it in the meantime.
    async fn save_record(&mut self) -> Result {
        if self.stored_record.as_ref().is_none_or(|(stored, _)| *stored != self.record) {
            let mut state = self.manifests().state_config_map();
            if let Some((_, version)) = &self.stored_record {
                state["metadata"]["resourceVersion"] = json!(version);
            }
            let version = self.namespace.apply(&state, false).await?.resource_version();
            self.stored_record = Some((self.record.clone(), version));
        }
        Ok(())
    }

    async fn apply_objects(&mut self, objects: Vec<Value>) -> Result {
        for object in objects {
            let (key, now) =
                (format!("{}{}", object["kind"], object["metadata"]["name"]), digest(object.to_string()));
            if self
                .cache
                .applied_digests
                .get(&key)
                .is_none_or(|(before, at)| *before != now || at.elapsed() > REAPPLY_INTERVAL)
            {
                self.cache.applied_digests.remove(&key);
                self.namespace.apply(&object, false).await?;
                self.cache.applied_digests.insert(key, (now, Instant::now()));
            }
        }
        Ok(())
    }

    async fn publish_event(&self, reason: &str, note: &str) {
        self.namespace.publish_event(&self.cluster.object_ref(&()), EventType::Normal, reason, note).await;
    }

    fn check_ready(&self) -> Result {
        match self.serving_writer() {
            None => Err(Error::Waiting("no writer is serving".into())),
            Some(_) if !self.record.progress.has_roles => {
                Err(Error::Waiting("the roles and databases are not created yet".into()))
            }
            Some(_) => Ok(()),
        }
    }

    fn check_archiving(&self) -> Result {
        let archiver = self.view.report().and_then(|report| report.writer()?.archiver.as_ref());
        let archiver = archiver.ok_or_else(|| Error::Waiting("no writer is archiving".into()))?;
        archiver
            .error
            .iter()
            .chain(&archiver.warnings)
            .next()
            .map_or(Ok(()), |problem| Err(Error::Refused(problem.clone())))
    }

    async fn write_status(&self, outcomes: &[(&str, Result)]) -> Result {
        let (before, observed) = (self.cluster.status.clone().unwrap_or_default(), self.observed_state());
        let writer = self.view.writer_pod();
        if let Some(writer) = writer.filter(|_| writer != before.writer.as_deref()) {
            self.publish_event("Writer", &format!("{writer} is the writer")).await;
        }
        let status = ClusterStatus {
            conditions: conditions::update_conditions(
                self.namespace,
                self.cluster,
                &before.conditions,
                outcomes,
            )
            .await,
            writer: writer.map(String::from),
            readers: observed.serving_slots(MemberKind::Instance).filter(|seat| !seat.is_writer()).count()
                as i32,
            reader_selector: Some(format!("{},{ROLE_LABEL}=reader", self.cluster.selector())),
            copies: Some(format!(
                "{}/{}",
                observed.serving_slots(MemberKind::Node).count(),
                self.record.spec.copies
            )),
            image: writer
                .and_then(|pod| self.view.pods[pod].spec.as_ref()?.containers.first()?.image.clone()),
            postgres_version: self.record.progress.postgres_version,
            archive_folder: self.record.spec.archive.as_ref().map(|_| self.record.archive_folder.clone()),
        };
        if status == before { Ok(()) } else { self.namespace.set_status(self.cluster, json!(status)).await }
    }
}

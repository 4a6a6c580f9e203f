//! Collects the state of a cluster's members, and executes the step that is decided from it.

use super::ReconcilePass;
use crate::decide::{DesiredState, Health, MemberKind, ObservedState, Step, decide};
use crate::error::{Error, Result};
use crate::kubernetes::{delete_params_for_uid, redoubt_command};
use crate::manifests::{CAUGHT_UP_GATE, ROLE_LABEL};
use crate::observe::{has_condition, member_kind, running_container_id, startup_failure};
use crate::report::{Report, Role};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::api::{EvictParams, Patch, PatchParams};
use serde_json::json;
use std::time::Duration;

const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

impl ReconcilePass<'_> {
    pub(super) async fn list_members(&mut self) -> Result {
        let selector = self.cluster.selector();
        let set = self.namespace.get::<StatefulSet>(&self.cluster.child_name("instance")).await?;
        self.view.instance_replicas = set.and_then(|set| set.spec?.replicas).unwrap_or(0) as usize;
        let claims = self.namespace.list::<PersistentVolumeClaim>(&selector).await?.into_iter();
        let by_pod = |claim: PersistentVolumeClaim| {
            member_kind(&claim).and(Some((claim.name_any().strip_prefix("data-")?.into(), claim)))
        };
        self.view.claims = claims.filter_map(by_pod).collect();
        self.view.pods = self
            .namespace
            .list::<Pod>(&selector)
            .await?
            .into_iter()
            .map(|pod| (pod.name_any(), pod))
            .collect();
        Ok(())
    }

    pub(super) async fn observe_cluster(&mut self) -> Result {
        self.list_members().await?;
        let at = self.operator.started_at.elapsed();
        self.view.report = self.fetch_report().await;
        self.cache.last_reporting_pod = self.any_member_pod().ok();
        if let Some(writer) = self.view.report().and_then(Report::writer) {
            let containers =
                self.view.pods.values().filter_map(running_container_id).map(String::from).collect();
            self.cache.report_history.record_sample(at, containers, writer);
            self.record.progress.postgres_version = writer.postgres_version;
            self.record.origin.take_if(|_| !self.record.spec.is_clone());
        }
        Ok(())
    }

    pub(super) async fn reconcile_members(&mut self) -> Result {
        self.apply_objects(self.manifests().supporting_objects()).await?;
        if !self.record.progress.is_initialized {
            self.namespace.run_task(&self.manifests().init_task()).await?;
            self.record.progress.is_initialized = true;
        }
        // Save first, so that pods are only created from a record that the next pass will see.
        self.save_record().await?;
        let (spec, observed) = (&self.record.spec, self.observed_state());
        let is_restoring = spec.restore_source().is_some() && !self.record.has_volume();
        let decision = decide(
            DesiredState { copies: spec.copies as usize, readers: spec.readers as usize, is_restoring },
            &observed,
        );
        self.set_pod_gates_and_labels(&observed).await?;
        self.apply_objects(
            self.manifests().stateful_sets(decision.should_run_nodes, decision.instance_replicas),
        )
        .await?;
        self.execute_step(decision.step).await
    }

    pub(super) async fn remove_finished_tasks(&self) -> Result {
        let has_no_import = self.record.spec.import().is_none();
        for (task, is_finished) in [
            ("image", self.desired_spec().image == self.record.spec.image),
            ("init", self.record.progress.is_initialized),
            ("import", has_no_import),
            ("release-origin", self.record.origin.is_none()),
            ("cutover", self.record.spec.import().is_none_or(|import| !import.cutover)),
        ] {
            if let Some(pod) = self.view.pods.get(&self.cluster.child_name(task)).filter(|_| is_finished) {
                self.namespace.delete(pod).await?;
            }
        }
        Ok(())
    }

    /// Fetches the cluster's status report from a member. A member that sees no writer may be partitioned, so the other
    /// ready instances are then tried too.
    async fn fetch_report(&self) -> Option<(String, Report)> {
        let is_ready = |pod: &str| has_condition(&self.view.pods[pod], "ContainersReady");
        let is_node = |pod: &str| member_kind(&self.view.pods[pod]) == Some(MemberKind::Node);
        let mut pods = Vec::from_iter(
            self.view.running_pods(MemberKind::Instance).chain(self.view.running_pods(MemberKind::Node)),
        );
        pods.sort_by_key(|pod| {
            (!is_ready(pod), is_node(pod), self.cache.last_reporting_pod.as_deref() != Some(pod))
        });
        let mut found = None;
        for pod in pods {
            if found.is_some() && (is_node(pod) || !is_ready(pod)) {
                break;
            }
            let text =
                self.namespace.exec(pod, &redoubt_command("ctl status --json"), None, REPORT_TIMEOUT).await;
            match text.and_then(|text| Ok(serde_json::from_str::<Report>(&text)?)) {
                Ok(report) if report.writer().is_some() => return Some((pod.into(), report)),
                Ok(report) => found = Some((pod.into(), report)),
                Err(error) => tracing::warn!(pod, %error, "no status"),
            }
        }
        found
    }

    /// Sets the readiness gate on node pods, which the disruption budget counts, and the role label on instance pods.
    async fn set_pod_gates_and_labels(&self, observed: &ObservedState) -> Result {
        for seat in &observed.slots {
            let is_known = !seat.has_health(Health::Unknown) && !seat.has_health(Health::Terminating);
            let Some(pod) = self.view.pods.get(&seat.name).filter(|_| is_known) else { continue };
            if seat.kind == MemberKind::Node
                && has_condition(pod, CAUGHT_UP_GATE) != seat.has_health(Health::Serving)
            {
                let gate = json!({ "type": CAUGHT_UP_GATE, "status": if seat.has_health(Health::Serving) { "True" } else { "False" } });
                let patch = json!({ "metadata": { "uid": pod.uid() }, "status": { "conditions": [gate] } });
                self.namespace
                    .api::<Pod>()
                    .patch_status(&seat.name, &PatchParams::default(), &Patch::Strategic(patch))
                    .await?;
            }
            let role = match self.view.role(&seat.name) {
                Some(Role::Writer) => Some("writer"),
                Some(Role::Reader) => Some("reader"),
                _ => None,
            };
            if pod.labels().get(ROLE_LABEL).map(String::as_str) != role {
                self.namespace
                    .merge_patch(pod, json!({ "metadata": { "labels": { ROLE_LABEL: role } } }), false)
                    .await?;
            }
        }
        Ok(())
    }

    /// Executes a reconcile step. Returns `Ok` only if the step had nothing to do.
    async fn execute_step(&self, step: Step) -> Result {
        let (reason, note) = match step {
            Step::Settled => return Ok(()),
            Step::Wait(what) => {
                let stuck = self
                    .view
                    .pods
                    .values()
                    .filter(|pod| member_kind(*pod).is_some() && !has_condition(pod, "Ready"));
                let why = stuck
                    .filter_map(startup_failure)
                    .next()
                    .map(|why| format!("; {why}"))
                    .unwrap_or_default();
                return Err(Error::Waiting(format!("waiting for {what}{why}")));
            }
            Step::Evict(pod) => {
                let parameters = EvictParams {
                    delete_options: Some(delete_params_for_uid(&self.view.pods[&pod])),
                    ..EvictParams::default()
                };
                self.namespace.api::<Pod>().evict(&pod, &parameters).await?;
                ("Restart", format!("restarting {pod}"))
            }
            Step::DeletePod(pod) => {
                self.namespace.delete(&self.view.pods[&pod]).await?;
                ("Restart", format!("replacing {pod}, which does not run"))
            }
            Step::DeleteClaim(pod) => {
                self.namespace.delete(&self.view.claims[&pod]).await?;
                ("DeleteClaim", format!("deleting the claim of {pod}"))
            }
            Step::SwitchOver(id) => {
                ("Switchover", self.run_command(format!("ctl failover --to=instance-{id}")).await?)
            }
            Step::AddNode(id) => ("AddNode", self.run_command(format!("ctl node add {id}")).await?),
            Step::DrainNode(id) => {
                ("DrainNode", self.run_command(format!("ctl node drain {id} --no-wait")).await?)
            }
            Step::RemoveNode(id) => ("RemoveNode", self.run_command(format!("ctl node remove {id}")).await?),
            Step::RemoveInstance(id) => {
                ("RemoveInstance", self.run_command(format!("cluster remove-instance {id}")).await?)
            }
        };
        self.publish_event(reason, &note).await;
        Err(Error::Waiting(note))
    }

    async fn run_command(&self, words: String) -> Result<String> {
        self.namespace
            .run_redoubt(&self.any_member_pod()?, &words, None)
            .await
            .map(|_| format!("ran redoubt {words}"))
    }
}

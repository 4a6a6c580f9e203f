//! The reconcile steps inside a running cluster: roles, renewed Secrets, the data source, major version upgrades and
//! scheduled snapshots.

use super::ReconcilePass;
use crate::api::{Import, Role, Snapshot};
use crate::decide::MemberKind;
use crate::error::{Error, Result};
use crate::kubernetes::{COMMAND_TIMEOUT, LONG_COMMAND_TIMEOUT, exclusive_command, redoubt_command};
use crate::manifests::{CLUSTER_LABEL, DATA_DIRECTORY, KEYS_FOLDER, TLS_FOLDER};
use crate::record::{ImportStage, digest};
use crate::{schedule, sql};
use kube::ResourceExt;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The label on snapshots that the schedule has created and will eventually delete.
const SCHEDULED_LABEL: &str = "redoubt.dev/scheduled";

impl ReconcilePass<'_> {
    pub(super) async fn apply_roles(&mut self, writer: &str) -> Result {
        let (spec, mut passwords) = (self.record.spec.clone(), BTreeMap::new());
        for role in spec.all_roles().into_iter().filter(Role::can_log_in) {
            let password = self.password(&role).await?;
            self.apply_objects(vec![self.manifests().connection_secret(&role, &password)]).await?;
            passwords.insert(role.name, password);
        }
        let contents =
            digest(json!([spec.roles, spec.databases, passwords, self.record.progress.import]).to_string());
        if self.cache.applied_roles_digest == contents {
            return Ok(());
        }
        self.cache.applied_roles_digest.clear();
        self.record.progress.grants.extend(sql::grants(&spec));
        self.save_record().await?;
        // The salt is deterministic, so that setting the same password again changes nothing.
        let salt = |role: &str| digest(format!("{} {role}", self.record.archive_folder));
        let verifiers = passwords.iter().map(|(role, password)| {
            (role.clone(), sql::scram_verifier(password, &salt(role).as_bytes()[..16]))
        });
        let script = sql::roles_and_databases_sql(&spec, &verifiers.collect(), &self.record.progress);
        self.namespace.run_psql(writer, &script).await?;
        (self.record.progress.grants, self.record.progress.has_roles) = (sql::grants(&spec), true);
        self.record.progress.owners = spec.databases.into_iter().map(|one| (one.name, one.owner)).collect();
        self.save_record().await.map(|()| self.cache.applied_roles_digest = contents)
    }

    /// Activates a new certificate or master key once the kubelets have delivered it to all pods that need it.
    pub(super) async fn renew_secrets(&mut self, writer: &str) -> Result {
        let spec = self.record.spec.clone();
        for (secret, folder, entry) in
            [(spec.tls_secret, TLS_FOLDER, "tls.crt"), (spec.encryption_secret, KEYS_FOLDER, "keys")]
        {
            let Some(secret) = secret else { continue };
            let (wanted, is_key) =
                (digest(self.namespace.secret_entry(&secret, entry).await?), folder == KEYS_FOLDER);
            if self.record.progress.secrets.get(entry) == Some(&wanted) {
                continue;
            }
            let seats = self.observed_state().slots.into_iter();
            let pods = Vec::from_iter(
                seats.filter(|seat| is_key || seat.kind == MemberKind::Instance).map(|seat| seat.name),
            );
            for pod in &pods {
                let found = self
                    .namespace
                    .exec(pod, &["sha256sum", &format!("{folder}/{entry}")], None, COMMAND_TIMEOUT)
                    .await;
                if !found.is_ok_and(|line| line.starts_with(&wanted)) {
                    return Err(Error::Waiting(format!("waiting for the Secret {secret} to reach {pod}")));
                }
            }
            if is_key {
                for pod in &pods {
                    self.namespace.run_redoubt(pod, "ctl key rotate", None).await?;
                }
            }
            self.namespace.run_psql(writer, "SELECT pg_reload_conf();\n").await?;
            if self.record.progress.secrets.insert(entry.into(), wanted).is_some() {
                self.publish_event("Renewed", &format!("the new {entry} of the Secret {secret} is in use"))
                    .await;
            }
        }
        Ok(())
    }

    /// Records the name of the snapshot or retention hold that keeps a clone's data in its source's archive. The name
    /// is needed to release that data after the clone's last member is gone. A clone made from an existing snapshot
    /// normally has nothing to record. If such a clone reads its pages on demand, it has a retention hold.
    pub(super) async fn record_source_snapshot(&mut self) -> Result {
        let spec = &self.record.spec;
        let has_one = spec.is_clone()
            && spec.restore_source().is_some_and(|origin| origin.snapshot.is_none() || origin.on_demand);
        if has_one && self.record.progress.origin_snapshot.is_none() {
            let command = ["cat", &format!("{DATA_DIRECTORY}/machine.json")];
            let text = self.namespace.exec(&self.any_member_pod()?, &command, None, COMMAND_TIMEOUT).await?;
            let number = serde_json::from_str::<Value>(&text)?["cluster"].as_u64();
            self.record.progress.origin_snapshot = number.map(|number| format!("clone-{number:016x}"));
        }
        Ok(())
    }

    /// Detaches a clone from its source, by copying the pages that they share. The copying continues in the server
    /// after `redoubt ctl detach` times out. So later runs of the command only detect when the copying is done.
    pub(super) async fn detach_clone(&mut self, writer: &str) -> Result {
        if self.record.origin.is_none()
            || !self.record.spec.restore_source().is_some_and(|origin| origin.detach)
        {
            return Ok(());
        }
        let command = [vec!["timeout", "15"], redoubt_command("ctl detach")].concat();
        match self.namespace.exec(writer, &command, None, COMMAND_TIMEOUT).await {
            Ok(_) => {
                // The writer releases the hold only after the command has returned. By then its pod may have been
                // restarted without access to the source's archive, so release it here.
                if self.record.spec.is_clone_on_demand() {
                    self.release_source_snapshot().await?;
                }
                self.record.origin = None;
                self.publish_event("Detached", "the clone no longer needs its source").await;
            }
            Err(Error::Waiting(_)) => {}
            Err(error) => return Err(error),
        }
        Err(Error::Waiting("detaching the clone".into()))
    }

    /// Releases the snapshot or retention hold that keeps this clone's data in its source's archive.
    pub(super) async fn release_source_snapshot(&self) -> Result {
        let Some(task) = self.manifests().release_source_snapshot_task() else { return Ok(()) };
        match self.namespace.run_task(&task).await {
            // The source's archive may no longer exist, which must not block this Cluster forever.
            Err(Error::Refused(why)) => self.publish_event("SnapshotLeft", &why).await,
            outcome => drop(outcome?),
        }
        Ok(())
    }

    /// Runs a pending major version upgrade. When the upgrade command runs in the writer's pod, it does its checks
    /// before it stops anything. An interrupted upgrade leaves the cluster without a writer until the command is run
    /// again, which can be done in any instance's pod.
    pub(super) async fn upgrade_postgres(&self) -> Result {
        let Some(version) = self.record.pending_upgrade() else { return Ok(()) };
        let (words, note) =
            (format!("upgrade-postgres --to={version}"), format!("upgrading to PostgreSQL {version}"));
        self.any_member_pod()?;
        if let Some(pod) =
            self.view.writer_pod().or_else(|| self.view.running_pods(MemberKind::Instance).next())
        {
            self.publish_event("Upgrade", &note).await;
            self.namespace
                .exec(pod, &exclusive_command("/tmp/upgrade.lock", &words), None, LONG_COMMAND_TIMEOUT)
                .await?;
        }
        Err(Error::Waiting(note))
    }

    /// Advances an import. Returns `Ok` only after the cutover.
    pub(super) async fn advance_import(&mut self, import: &Import) -> Result {
        loop {
            let next = match self.record.progress.import {
                ImportStage::Copying => ImportStage::Following,
                ImportStage::Following if import.cutover => ImportStage::CutOver,
                ImportStage::Following => {
                    return Err(Error::Waiting("following the source until cutover is set".into()));
                }
                ImportStage::CutOver => return Ok(()),
            };
            self.check_ready()?;
            // Any instance forwards connections to the writer. Always using the first keeps the task's spec unchanged
            // after a switchover.
            let address = self
                .view
                .running_pods(MemberKind::Instance)
                .find_map(|pod| self.view.pods[pod].status.as_ref()?.pod_ip.as_ref()?.parse().ok());
            let address = address.ok_or_else(|| Error::Waiting("no instance has an address".into()))?;
            self.namespace
                .run_task(&self.manifests().import_task(import, address, next == ImportStage::CutOver))
                .await?;
            self.record.progress.import = next;
        }
    }

    pub(super) async fn apply_snapshot_schedule(&mut self) -> Result {
        let Some(plan) = self.record.spec.snapshots.clone() else {
            self.record.progress.scheduled_until_s = None;
            return Ok(());
        };
        let mut made = self
            .namespace
            .list::<Snapshot>(&format!("{},{SCHEDULED_LABEL}", self.cluster.selector()))
            .await?;
        made.retain(|snapshot| snapshot.metadata.deletion_timestamp.is_none());
        // No snapshot is created or deleted while one is unfinished, so that failed snapshots neither accumulate nor
        // displace good ones.
        if !made.iter().all(Snapshot::is_taken) {
            return Ok(());
        }
        made.sort_by_key(ResourceExt::name_any);
        for old in &made[..made.len().saturating_sub(plan.keep as usize)] {
            self.namespace.delete(old).await?;
        }
        let now_s = chrono::Utc::now().timestamp();
        let since_s = *self.record.progress.scheduled_until_s.get_or_insert(now_s);
        if let Some(time) = schedule::latest_due_time(&schedule::parse(&plan.schedule)?, since_s, now_s) {
            let (cluster, name) =
                (self.cluster.name_any(), self.cluster.child_name(&time.format("%Y%m%d-%H%M").to_string()));
            let snapshot = json!({
                "apiVersion": "redoubt.dev/v1alpha1", "kind": "Snapshot",
                "metadata": { "name": name, "labels": { CLUSTER_LABEL: cluster, SCHEDULED_LABEL: "true" } },
                "spec": { "cluster": cluster },
            });
            self.namespace.apply(&snapshot, false).await?;
            self.record.progress.scheduled_until_s = Some(now_s);
        }
        Ok(())
    }

    /// Returns a role's password: the one that the user supplied, or else the one in the role's Secret, or else a newly
    /// generated one.
    async fn password(&self, role: &Role) -> Result<String> {
        if let Some(secret) = &role.password_secret {
            return self.namespace.secret_entry(secret, "password").await;
        }
        let generate = || {
            let random = ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new());
            digest(random.expect("the kernel gives random bytes").expose())[..32].into()
        };
        Ok(self
            .namespace
            .optional_secret_entry(&self.cluster.child_name(&role.secret_suffix()), "password")
            .await?
            .unwrap_or_else(generate))
    }
}

//! Validates a new spec, and stores it in the record only if all of it is valid. Kubernetes and the server each
//! validate their own parts.

use super::ReconcilePass;
use crate::api::{Archive, ClusterSpec, Storage};
use crate::decide::MemberKind;
use crate::error::{Error, Result, refuse_if};
use crate::manifests::{Manifests, TOPOLOGY_ZONE_LABEL};
use crate::observe::{claim_phase, member_kind};
use crate::record::{ClusterRecord, digest};
use crate::{config, quantity, refusals};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;

/// The output of `redoubt ctl config replace`.
#[derive(Deserialize)]
struct ConfigReplaceOutput {
    start_settings: BTreeSet<String>,
}

impl ReconcilePass<'_> {
    pub(super) async fn accept_spec(&mut self) -> Result {
        let (mut new, is_first) = (
            ClusterRecord { spec: self.desired_spec(), ..self.record.clone() },
            self.stored_record.is_none(),
        );
        if !is_first && new == self.record {
            self.record.credentials_digest = self.credentials_digest(&new).await?;
            self.record.cluster_uid = self.cluster.uid();
            return Ok(());
        }
        refusals::check_spec(&new.spec)?;
        if is_first {
            let claims =
                self.view.claims.values().filter(|claim| member_kind(*claim) == Some(MemberKind::Node));
            refusals::check_existing_claims(claims.count(), &new.spec)?;
            new.zones = self.find_zones(&new.spec).await?;
        } else {
            refusals::check_change(&self.record, &new.spec)?;
        }
        if !new.has_volume() {
            new.origin = self.find_source_archive(&new.spec).await?;
        }
        self.check_references(&new).await?;
        new.credentials_digest = self.credentials_digest(&new).await?;
        let manifests = Manifests { cluster: self.cluster, record: &new };
        let logins = new.spec.all_roles().into_iter().filter(|role| role.can_log_in());
        let secrets = Vec::from_iter(logins.map(|role| manifests.connection_secret(&role, "")));
        for object in [manifests.stateful_sets(true, 1), secrets].concat() {
            self.namespace.apply(&object, true).await?;
        }
        self.resize_claims(&new.spec.storage, true).await?;
        if is_first || new.spec.image != self.record.spec.image {
            let printed = self.namespace.run_task(&manifests.image_check_task()).await?;
            new.formats =
                refusals::check_image_formats(&self.record.formats, &printed, new.spec.allow_downtime)?;
        }
        if let (Some(version), None) = (new.pending_upgrade(), self.record.pending_upgrade()) {
            refuse_if(
                new.spec.image != self.record.spec.image,
                "change image and postgresVersion one after the other",
            )?;
            let writer =
                self.serving_writer().ok_or_else(|| Error::Waiting("waiting for a writer".into()))?;
            self.namespace
                .run_redoubt(&writer, &format!("upgrade-postgres --check --to={version}"), None)
                .await?;
        }
        if new.progress.is_initialized && config::config_files(&new) != config::config_files(&self.record) {
            self.restore_configuration().await?;
            self.publish_configuration(&new).await?;
        }
        self.record =
            ClusterRecord { progress: self.record.progress.clone(), cluster_uid: self.cluster.uid(), ..new };
        self.save_record().await
    }

    /// Sends the accepted configuration files to the cluster again if an interrupted reconcile pass may have sent
    /// different files. This also runs once initially, to learn which of the settings need a restart.
    pub(super) async fn restore_configuration(&mut self) -> Result {
        if self.record.progress.is_published || self.view.report.is_none() {
            return Ok(());
        }
        self.publish_configuration(&self.record.clone()).await?;
        self.save_record().await
    }

    pub(super) async fn resize_claims(&self, storage: &Storage, dry_run: bool) -> Result {
        for claim in self.view.claims.values().filter(|claim| claim_phase(claim) == Some("Bound")) {
            let is_node = member_kind(claim) == Some(MemberKind::Node);
            let [accepted, size] = [&self.record.spec.storage, storage]
                .map(|storage| if is_node { &storage.size } else { &storage.instance_size });
            if needs_resizing(claim, accepted, size) {
                let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
                self.namespace.merge_patch(claim, patch, dry_run).await?;
            }
        }
        Ok(())
    }

    pub(super) fn desired_spec(&self) -> ClusterSpec {
        let mut spec = self.cluster.spec.clone();
        spec.image.get_or_insert_with(|| self.operator.server_image.clone());
        spec
    }

    async fn publish_configuration(&mut self, record: &ClusterRecord) -> Result {
        let (pod, files) = (self.any_member_pod()?, config::config_files(record).to_string());
        let was_published = std::mem::take(&mut self.record.progress.is_published);
        self.save_record().await?;
        let answer = self.namespace.run_redoubt(&pod, "ctl config replace", Some(&files)).await;
        let progress = &mut self.record.progress;
        progress.is_published = was_published && matches!(answer, Err(Error::Refused(_)));
        let (replaced, mut settings) =
            (serde_json::from_str::<ConfigReplaceOutput>(&answer?)?, config::settings(record));
        settings.retain(|name, _| replaced.start_settings.contains(name));
        progress.restarts +=
            u32::from(progress.start_settings.as_ref().is_some_and(|before| *before != settings));
        (progress.start_settings, progress.is_published) = (Some(settings), true);
        Ok(())
    }

    async fn find_zones(&self, spec: &ClusterSpec) -> Result<Vec<String>> {
        match &spec.zones {
            Some(zones) => return Ok(zones.clone()),
            None if spec.copies == 1 => return Ok(Vec::new()),
            None => {}
        }
        let labels = spec
            .nodes
            .iter()
            .flat_map(|nodes| &nodes.node_selector)
            .map(|(key, value)| format!("{key}={value}"));
        let parameters = ListParams::default().labels(&Vec::from_iter(labels).join(","));
        let machines = Api::<Node>::all(self.namespace.client.clone()).list_metadata(&parameters).await?;
        let zones = BTreeSet::from_iter(
            machines.iter().filter_map(|machine| machine.labels().get(TOPOLOGY_ZONE_LABEL).cloned()),
        );
        let reason = format!(
            "the machines are in {} zones, not three; set zones: [] to run without zones",
            zones.len()
        );
        refuse_if(zones.len() < 3, reason).map(|()| zones.into_iter().take(3).collect())
    }

    async fn find_source_archive(&self, spec: &ClusterSpec) -> Result<Option<(Archive, String)>> {
        let Some(origin) = spec.restore_source() else { return Ok(None) };
        let Some(name) = &origin.cluster else {
            return Ok(origin.archive.clone().zip(origin.folder.clone()));
        };
        let refused = |what| Error::Refused(format!("source: the cluster {name} {what}"));
        let (parent, _) =
            self.namespace.read_cluster_record(name).await?.ok_or_else(|| refused("does not exist"))?;
        if parent.spec.encryption_secret.is_some() && spec.encryption_secret.is_none() {
            return Err(refused("is encrypted; give its keys in encryptionSecret"));
        }
        Ok(Some((parent.spec.archive.ok_or_else(|| refused("has no archive"))?, parent.archive_folder)))
    }

    /// Checks that the Secrets and PersistentVolumeClaims that the spec refers to exist. A pod that refers to a missing
    /// one would never start.
    async fn check_references(&self, new: &ClusterRecord) -> Result {
        let spec = &new.spec;
        let mut entries = vec![
            (spec.encryption_secret.as_ref(), "keys"),
            (spec.tls_secret.as_ref(), "tls.crt"),
            (spec.tls_secret.as_ref(), "tls.key"),
        ];
        entries.extend(spec.roles.iter().map(|role| (role.password_secret.as_ref(), "password")));
        for (name, key) in entries {
            let Some(name) = name else { continue };
            self.namespace.secret_entry(name, key).await?;
        }
        for name in Vec::from_iter(
            spec.archive
                .iter()
                .chain(new.origin.iter().map(|(archive, _)| archive))
                .flat_map(|archive| &archive.claim),
        ) {
            let claim = self.namespace.get::<PersistentVolumeClaim>(name).await?;
            let modes = claim.and_then(|claim| claim.spec?.access_modes).unwrap_or_default();
            refuse_if(
                !modes.contains(&"ReadWriteMany".into()),
                format!("there is no ReadWriteMany claim {name}"),
            )?;
        }
        Ok(())
    }

    async fn credentials_digest(&self, new: &ClusterRecord) -> Result<String> {
        let names =
            BTreeSet::from_iter(new.archives_in_use().flat_map(|archive| &archive.credentials_secret));
        refuse_if(names.len() > 1, "a clone needs the same credentialsSecret as its source")?;
        let Some(name) = names.first() else { return Ok(String::new()) };
        let id = self.namespace.secret_entry(name, "AWS_ACCESS_KEY_ID").await?;
        Ok(digest(id + &self.namespace.secret_entry(name, "AWS_SECRET_ACCESS_KEY").await?))
    }
}

/// Whether a PersistentVolumeClaim's requested size must be changed to `size`. A claim that was grown beyond `size`
/// externally is left alone. If the spec asks for less than it did before, Kubernetes decides whether that is allowed.
fn needs_resizing(claim: &PersistentVolumeClaim, accepted: &str, size: &str) -> bool {
    let (claim, size) = (json!(claim), quantity::parse(size));
    let [request, capacity] = ["/spec/resources/requests/storage", "/status/capacity/storage"]
        .map(|path| quantity::parse(claim.pointer(path)?.as_str()?));
    let is_taken_back = request == quantity::parse(accepted) || capacity < size;
    request < size || request > size && is_taken_back
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decides_which_claims_need_resizing() {
        for (request, capacity, accepted, size, expected) in [
            ("1Gi", "1Gi", "1Gi", "1024Mi", false),
            ("1Gi", "8Gi", "1Gi", "2Gi", true),
            // Claims that were grown manually or by an automatic resizer.
            ("5Gi", "5Gi", "1Gi", "1Gi", false),
            ("5Gi", "1Gi", "1Gi", "1Gi", false),
            ("5Gi", "5Gi", "1Gi", "2Gi", false),
            ("5Gi", "5Gi", "1Gi", "10Gi", true),
            // The spec reduces the size. Kubernetes rejects the first case, and may allow the second, which is then
            // applied.
            ("5Gi", "5Gi", "5Gi", "2Gi", true),
            ("5Ti", "1Gi", "5Ti", "5Gi", true),
            ("5Ti", "1Gi", "5Gi", "5Gi", true),
        ] {
            let claim = json!({
                "spec": { "resources": { "requests": { "storage": request } } },
                "status": { "capacity": { "storage": capacity } },
            });
            let outcome = needs_resizing(&serde_json::from_value(claim).unwrap(), accepted, size);
            assert_eq!(outcome, expected, "{request} {capacity} {accepted} {size}");
        }
    }
}

//! Validates specs and spec changes, as far as that is possible without querying Kubernetes or the server.

use crate::api::{ClusterSpec, Origin, SUPERUSER, Source};
use crate::error::{Result, refuse_if};
use crate::record::{ClusterRecord, ImportStage};
use crate::schedule;
use std::collections::BTreeSet;

/// Settings that a spec may not contain, because other fields determine them, the pods depend on them, or they would
/// include other files.
const RESERVED_SETTINGS: &str = "archive_mode redoubt.archive_location ssl ssl_cert_file ssl_key_file port listen_addresses \
    unix_socket_directories hba_file ident_file redoubt.metrics_address redoubt.console_address redoubt.max_readers \
    redoubt.writer_console_port redoubt.pause_after_s include include_dir include_if_exists";

pub fn check_spec(spec: &ClusterSpec) -> Result {
    for (name, value) in &spec.settings {
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c));
        refuse_if(!is_name, format!("settings: {name:?} is not the name of a setting"))?;
        refuse_if(
            value.to_text().contains(char::is_control),
            format!("settings: {name} has a control character"),
        )?;
        let is_reserved = RESERVED_SETTINGS.split(' ').any(|reserved| reserved.eq_ignore_ascii_case(name));
        refuse_if(is_reserved, format!("settings: {name} is managed by the operator"))?;
    }
    for (index, rule) in spec.access_rules.iter().enumerate() {
        let refuse = |is_wrong, what| refuse_if(is_wrong, format!("accessRules[{index}] {what}"));
        let fields = split_hba_rule(rule);
        let words = fields.concat();
        let is_host_rule = words.first().is_some_and(|kind| kind.starts_with("host"));
        refuse(rule.contains(['\n', '\r']) || rule.trim_end().ends_with('\\'), "must be one line")?;
        refuse(!is_host_rule, "must begin with host, hostssl or hostnossl")?;
        let has_method =
            |method: &str| fields.iter().skip(4).chain(fields.last()).flatten().any(|word| word == method);
        refuse(has_method("trust"), "has the method trust, which is not allowed")?;
        // A sidecar or a forwarded port can deliver any client from the loopback address.
        refuse(has_method("owner"), "has the method owner, which is not allowed")?;
        refuse(words.iter().any(|word| word.starts_with('@')), "must not read a file with @")?;
        refuse(words[0] == "hostssl" && spec.tls_secret.is_none(), "needs tlsSecret")?;
    }
    for role in spec.all_roles() {
        let name = role.name.as_str();
        let is_reserved =
            ["superuser", "metadata", "public", "none"].contains(&name) || name.starts_with("pg_");
        refuse_if(is_reserved, format!("roles: the name {name} is reserved"))?;
        let needs_login = name == SUPERUSER || role.password_secret.is_some();
        refuse_if(needs_login && !role.can_log_in(), format!("roles: {name} must be allowed to log in"))?;
    }
    if let Some(zones) = spec.zones.as_ref().filter(|zones| !zones.is_empty()) {
        let needed = spec.zone_letters().len();
        let is_wrong = zones.len() != needed || BTreeSet::from_iter(zones).len() != needed;
        refuse_if(
            is_wrong,
            format!("zones: name {needed} different ones for {} copies, or none", spec.copies),
        )?;
    }
    refuse_if(
        matches!(&spec.source, Some(Source::Restore(origin)) if origin.detach),
        "source: only a clone can detach",
    )?;
    refuse_if(
        matches!(&spec.source, Some(Source::Restore(origin)) if origin.on_demand),
        "source: only a clone can read on demand",
    )?;
    spec.snapshots.iter().try_for_each(|snapshots| schedule::parse(&snapshots.schedule).map(drop))
}

pub fn check_change(record: &ClusterRecord, new: &ClusterSpec) -> Result {
    let old = &record.spec;
    let fixed = [
        ("copies", old.copies != new.copies),
        ("zones", new.zones.as_ref().is_some_and(|zones| *zones != record.zones)),
        ("storage.storageClassName", old.storage.storage_class_name != new.storage.storage_class_name),
        ("encryptionSecret", old.encryption_secret != new.encryption_secret),
        ("source", !may_change_source(record, new)),
    ];
    for (field, is_changed) in fixed {
        refuse_if(
            is_changed,
            format!("{field} cannot change while the cluster's volumes exist; restore into a new Cluster"),
        )?;
    }
    let now = record.progress.postgres_version.or(old.postgres_version);
    if let (Some(now), Some(wanted)) =
        (now.or(old.restore_source().is_none().then_some(15)), new.postgres_version)
    {
        refuse_if(wanted < now, format!("postgresVersion cannot go back from {now}"))?;
        refuse_if(
            wanted > now && !new.allow_downtime,
            "a new postgresVersion stops the cluster; set allowDowntime",
        )?;
    }
    Ok(())
}

/// Checks `copies` against the number of the storage nodes' existing PersistentVolumeClaims. If the operator's record
/// was lost, only these claims show how many copies there are.
pub fn check_existing_claims(count: usize, spec: &ClusterSpec) -> Result {
    refuse_if(
        count > spec.copies as usize,
        format!("copies is {}, but {count} storage nodes of this name have claims", spec.copies),
    )
}

/// Checks that an image's data formats are compatible with those of the running cluster, and returns the image's
/// formats. `printed` is the output of `redoubt formats --all` in that image, and its first line lists the formats.
pub fn check_image_formats(running: &str, printed: &str, allows_downtime: bool) -> Result<String> {
    let new = printed.lines().next().unwrap_or_default();
    let directory =
        |formats: &str| formats.strip_prefix("directory ")?.split(',').next()?.parse::<u32>().ok();
    refuse_if(directory(new).is_none(), format!("the image did not report its formats: {new:?}"))?;
    refuse_if(
        directory(new) < directory(running),
        format!("the image ({new}) is too old for the data ({running})"),
    )?;
    refuse_if(
        !running.is_empty() && running != new && !allows_downtime,
        format!("the image ({new}) cannot run alongside the current one ({running}); set allowDowntime"),
    )?;
    Ok(new.into())
}

/// Splits a `pg_hba.conf` rule into its fields, and those into their words, with quotes removed.
fn split_hba_rule(rule: &str) -> Vec<Vec<String>> {
    // Other white space is part of a word, as it is for the server.
    let is_separator = |letter: char| " \t\r,#".contains(letter);
    let mut is_quoted = false;
    let ends_word = |letter: char| {
        is_quoted ^= letter == '"';
        !is_quoted && is_separator(letter)
    };
    let mut fields = vec![Vec::new()];
    for piece in rule.split_inclusive(ends_word) {
        let word = piece.trim_end_matches(is_separator);
        if let Some(field) = fields.last_mut().filter(|_| !word.is_empty()) {
            field.push(word.replace('"', ""));
            if !piece.ends_with(',') {
                fields.push(Vec::new());
            }
        }
    }
    fields.retain(|field| !field.is_empty());
    fields
}

/// Whether a change to the spec's data source (a restore, a clone or an import) is allowed. A source can be corrected
/// until it has been read. It can be removed once the cluster no longer depends on it.
fn may_change_source(record: &ClusterRecord, new: &ClusterSpec) -> bool {
    match (&record.spec.source, &new.source) {
        (Some(Source::Restore(old)), Some(Source::Restore(new)))
        | (Some(Source::Clone(old)), Some(Source::Clone(new))) => {
            !record.has_volume() || *new == Origin { detach: old.detach || new.detach, ..old.clone() }
        }
        (Some(Source::Import(old)), Some(Source::Import(new))) => {
            old.database == new.database || record.progress.import == ImportStage::Copying
        }
        (_, None) => record.origin.is_none(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::spec_with_fields;

    /// Asserts that `outcome` is an error that contains `reason`, or is `Ok` if `reason` is empty.
    #[track_caller]
    fn assert_outcome<T>(outcome: Result<T>, reason: &str) {
        let said = outcome.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(said.contains(reason) && said.is_empty() == reason.is_empty(), "{said:?}, not {reason:?}");
    }

    #[test]
    fn invalid_specs_are_rejected() {
        for (fields, reason) in [
            ("", ""),
            ("settings: {Port: 1}", "managed by the operator"),
            ("settings: {'a = 1 #': 1}", "not the name"),
            (r#"settings: {work_mem: "1\nport = 1"}"#, "control character"),
            ("accessRules: ['host trust trust all md5']", ""),
            ("accessRules: ['host all all all trust#']", "method trust"),
            ("accessRules: ['host all all all owner']", "method owner"),
            ("accessRules: ['host a,b, c owner,trust all md5']", ""),
            ("accessRules: ['host a,b, c d all owner # md5']", "method owner"),
            ("accessRules: ['host all,\u{a0} all all trust # md5']", "method trust"),
            (r#"accessRules: ['host all all 10.0.0.0 255.0.0.0 "trust"']"#, "method trust"),
            (r"accessRules: ['host all all all \']", "one line"),
            (r#"accessRules: ['host " " all all trust']"#, "method trust"),
            ("accessRules: ['host all all all @method']", "must not read a file"),
            ("accessRules: ['include other']", "must begin with"),
            ("accessRules: ['']", "must begin with"),
            ("accessRules: ['hostssl all all all md5']", "needs tlsSecret"),
            ("databases: [{name: d, owner: metadata}]", "reserved"),
            ("roles: [{name: postgres, login: false}]", "allowed to log in"),
            ("zones: [a, b, b]", "3 different"),
            ("zones: [a], copies: 1", ""),
            ("snapshots: {schedule: nightly}", "snapshots.schedule"),
            ("source: {restore: {cluster: c, detach: true}}", "only a clone"),
            ("source: {restore: {cluster: c, onDemand: true}}", "only a clone"),
        ] {
            assert_outcome(check_spec(&spec_with_fields(fields)), reason);
        }
    }

    #[test]
    fn invalid_spec_changes_are_rejected() {
        let (clone, other) = ("source: {clone: {cluster: a}}", "source: {clone: {cluster: b}}");
        for (old, running, new, reason) in [
            ("", Some(15), "readers: 3, postgresVersion: 15", ""),
            ("", Some(15), "copies: 3", "copies cannot change"),
            ("", Some(15), "zones: [a, b, c]", "zones cannot change"),
            ("", Some(15), "storage: {storageClassName: fast}", "storageClassName cannot change"),
            ("", Some(15), "encryptionSecret: key", "encryptionSecret cannot change"),
            ("", Some(15), "postgresVersion: 18", "set allowDowntime"),
            ("", Some(15), "postgresVersion: 18, allowDowntime: true", ""),
            ("", Some(18), "postgresVersion: 15", "cannot go back"),
            ("", None, clone, "source cannot change"),
            (clone, None, other, ""),
            (clone, Some(15), other, "source cannot change"),
            (clone, Some(15), "source: {clone: {cluster: a, detach: true}}", ""),
        ] {
            let mut record = ClusterRecord::new(spec_with_fields(old), String::new());
            record.progress.postgres_version = running;
            assert_outcome(check_change(&record, &spec_with_fields(new)), reason);
        }
    }

    #[test]
    fn incompatible_formats_are_rejected() {
        let (nine, ten) = ("directory 9, catalog 1", "directory 10, catalog 1");
        assert_outcome(check_image_formats("", nine, false), "");
        assert_outcome(check_image_formats(nine, nine, false), "");
        assert_outcome(check_image_formats(nine, ten, false), "set allowDowntime");
        assert_outcome(check_image_formats(nine, ten, true), "");
        assert_outcome(check_image_formats(ten, nine, true), "too old");
        assert_outcome(check_image_formats("", "", true), "did not report");
        assert_eq!(check_image_formats(ten, &format!("{ten}\n{nine}"), false).unwrap(), ten);
    }

    #[test]
    fn storage_nodes_cannot_be_scaled_down_when_the_cluster_record_is_lost() {
        assert_outcome(check_existing_claims(6, &spec_with_fields("copies: 3")), "6 storage nodes");
        assert_outcome(check_existing_claims(6, &spec_with_fields("")), "");
        assert_outcome(check_existing_claims(0, &spec_with_fields("copies: 1")), "");
    }
}

//! A declarative configuration, supplied in full from outside any member's directory, for example by a Kubernetes
//! operator.

use super::files::{HBA_FILE, IDENT_FILE, MAIN_FILE, setting_key};
use super::record::{ChangeAuthor, ConfigRecord, DEFAULT_VALUE_TIMESTAMP};
use super::{MASTER_KEY_ID_CONFIG_KEY, SharedConfig, record_reload};
use crate::datadir::config::{self, AUTO_FILE, Assignment};
use crate::datadir::options::ServerOptions;
use crate::datadir::settings;
use crate::error::{Context, Result};
use redoubt_client::MetadataStore;
use redoubt_session::settings::{Context as SettingContext, Parameter};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The key in the shared configuration that is present once the cluster has a declarative configuration.
const IS_DECLARATIVE_KEY: &str = "declared";

/// The contents of the configuration files.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfigFileContents {
    #[serde(rename = "postgresql.conf")]
    settings: String,
    #[serde(rename = "pg_hba.conf")]
    rules: String,
    #[serde(rename = "pg_ident.conf", default)]
    maps: String,
}

/// Returns whether a directory's cluster has a declarative configuration, supplied from outside as by a Kubernetes
/// operator. Files restored from an archive do not replace such a configuration.
pub(crate) fn has_declarative_config(dir: &Path) -> Result<bool> {
    let Some((_, store)) = SharedConfig::for_directory(dir)?.member else { return Ok(false) };
    Ok(super::read_record(&*store)?.1.value(IS_DECLARATIVE_KEY).is_some())
}

impl ConfigFileContents {
    pub(crate) fn read(folder: &Path) -> Result<Self> {
        let read = |name| fs::read_to_string(folder.join(name)).context(folder.join(name).display());
        let maps = folder.join(IDENT_FILE).exists().then(|| read(IDENT_FILE)).transpose()?;
        Ok(Self { settings: read(MAIN_FILE)?, rules: read(HBA_FILE)?, maps: maps.unwrap_or_default() })
    }

    /// Stores this as the initial configuration of a new cluster, before any member can join it.
    pub(crate) fn initialise(&self, store: &dyn MetadataStore) -> Result<()> {
        let (values, encryption) = (self.validated_values()?, super::master_key_id_for_new_dir()?);
        let change = |record: &mut ConfigRecord| {
            record.0.remove(MASTER_KEY_ID_CONFIG_KEY);
            record.set_unless_newer(MASTER_KEY_ID_CONFIG_KEY, &encryption, DEFAULT_VALUE_TIMESTAMP);
            replace_all_settings(record, &values, super::author_at_current_time(0));
        };
        super::update_record(store, change).map(drop)
    }

    /// Makes this the configuration of a member's cluster, and makes all instances reload.
    pub(crate) fn replace(&self, dir: &Path) -> Result<()> {
        let (values, shared) = (self.validated_values()?, SharedConfig::for_directory(dir)?);
        if !shared.is_multi_machine() {
            return Err("this needs a cluster made with redoubt cluster init".into());
        }
        shared.apply_change(|record, author| {
            replace_all_settings(record, &values, author);
            record_reload(record, author);
        })
    }

    /// Returns the names of the settings in this configuration that need a restart.
    pub(crate) fn settings_needing_restart(&self) -> Result<BTreeSet<String>> {
        let needs_start = |name: &String| {
            Parameter::by_name(name)
                .is_some_and(|known| known.definition().context == SettingContext::Postmaster)
        };
        Ok(config::parse(&self.settings)?.into_iter().map(|line| line.name).filter(needs_start).collect())
    }

    /// Validates the configuration and returns its values, by their keys in the shared configuration. Settings for
    /// sizes and paths, which are normally per machine, apply to all machines as if set by ALTER SYSTEM.
    fn validated_values(&self) -> Result<BTreeMap<String, String>> {
        let scratch = tempfile::tempdir()?;
        let folder = format!("{}/", scratch.path().display());
        self.validate_by_loading(scratch.path()).map_err(|error| error.to_string().replace(&folder, ""))?;
        let texts = [(HBA_FILE, &*self.rules), (IDENT_FILE, &*self.maps), (IS_DECLARATIVE_KEY, "")];
        let mut values = BTreeMap::from(texts.map(|(key, text)| (key.to_owned(), text.to_owned())));
        for Assignment { name, value } in config::parse(&self.settings)? {
            if name == redoubt_commands::unknown_settings::REMOVED_STRICT_SETTING {
                continue;
            }
            if name.starts_with("redoubt.") && Parameter::by_name(&name).is_none() {
                return Err(format!("unrecognized configuration parameter \"{name}\"").into());
            }
            let key = setting_key(MAIN_FILE, &name).or_else(|| setting_key(AUTO_FILE, &name));
            values.insert(key.ok_or(format!("parameter \"{name}\" is set per instance"))?, value);
        }
        Ok(values)
    }

    /// Loads the configuration in `dir` as a start would, except for the certificates, which only the instances have.
    fn validate_by_loading(&self, dir: &Path) -> Result<()> {
        for (name, text) in [(MAIN_FILE, &self.settings), (HBA_FILE, &self.rules), (IDENT_FILE, &self.maps)] {
            fs::write(dir.join(name), text)?;
        }
        let loaded = settings::load_settings(
            &ServerOptions { directory: dir.into(), ..ServerOptions::default() },
            true,
        )?;
        settings::check_autoscaling_disabled(&loaded)?;
        settings::shard_options(&loaded)?;
        settings::load_rules(dir, &loaded, None, true).map(drop)
    }
}

/// Sets `values` in the shared configuration, and resets all other settings.
fn replace_all_settings(record: &mut ConfigRecord, values: &BTreeMap<String, String>, author: ChangeAuthor) {
    let settings = record.0.keys().filter(|key| key.starts_with(MAIN_FILE) || key.starts_with(AUTO_FILE));
    for key in settings.chain(values.keys()).cloned().collect::<BTreeSet<_>>() {
        let value = values.get(&key).map(String::as_str);
        if record.value(&key) != value {
            record.set(&key, value, author);
        }
    }
}

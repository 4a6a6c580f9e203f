//! Maps the configuration files to keys in the shared configuration: `FILE/NAME` for a setting, and `FILE` for the
//! whole text of a file of access rules.

use crate::datadir::config::{self, AUTO_FILE, Assignment};
use crate::datadir::directory;
use crate::error::{Context, Result};
use redoubt_wire::{DEFAULT_HBA_FILE, HbaRules, IdentMaps, TCP_PASSWORD_HBA_FILE};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

pub(super) const MAIN_FILE: &str = "postgresql.conf";
pub(super) const HBA_FILE: &str = "pg_hba.conf";
pub(super) const IDENT_FILE: &str = "pg_ident.conf";

/// Per-instance settings, which are never shared.
const PER_INSTANCE_SETTINGS: &[&str] = &[
    "ident_file",
    "listen_addresses",
    "port",
    "redoubt.console_address",
    "redoubt.metrics_address",
    "redoubt.writer_console_port",
    "unix_socket_directories",
];
/// Settings for sizes and paths. A value in `postgresql.conf` applies only to that machine, and one set with ALTER
/// SYSTEM applies to all machines.
const PER_MACHINE_SETTINGS: &[&str] = &[
    "effective_cache_size",
    "redoubt.column_cache_file_size",
    "redoubt.data_api_port",
    "redoubt.extension_path",
    "redoubt.file_cache_size",
    "redoubt.io_method",
    "redoubt.max_capacity",
    "redoubt.memory_limit",
    "redoubt.min_capacity",
    "redoubt.promotion_tier",
    "redoubt.shards",
    "redoubt.tsearch_data",
    "shared_buffers",
    "ssl_ca_file",
    "ssl_cert_file",
    "ssl_crl_file",
    "ssl_key_file",
];

/// Returns the key under which the cluster-wide configuration stores the setting `name` of `file`. Returns `None` if
/// the setting is local to an instance or a machine.
pub(super) fn setting_key(file: &str, name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase();
    let is_local = PER_INSTANCE_SETTINGS.contains(&&*name)
        || (file == MAIN_FILE && PER_MACHINE_SETTINGS.contains(&&*name));
    (!is_local).then(|| format!("{file}/{name}"))
}

/// Returns access rules without comment lines and with normalised whitespace.
pub(super) fn normalise_rules(text: &str) -> String {
    let text = text.replace("\\\n", "");
    let rules = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    rules.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect::<Vec<_>>().join("; ")
}

/// Whether these are the access rules that a directory was created with, by this release or an earlier one.
pub(super) fn are_default_rules(text: &str) -> bool {
    const TRUSTING_RULES: &str = "local all all trust\nhost all all 127.0.0.1/32 trust\nhost all all ::1/128 trust\nhost all all all scram-sha-256";
    [TRUSTING_RULES, DEFAULT_HBA_FILE, TCP_PASSWORD_HBA_FILE]
        .map(normalise_rules)
        .contains(&normalise_rules(text))
}

/// Truncates each rule at its LDAP bind password, for display in the status and the log.
pub(super) fn without_passwords(text: &str) -> String {
    const LDAP_PASSWORD_OPTION: &str = "ldapbindpasswd=";
    let cut = |line: &str| {
        line.split_once(LDAP_PASSWORD_OPTION)
            .map_or(line.into(), |(kept, _)| format!("{kept}{LDAP_PASSWORD_OPTION}..."))
    };
    text.replace("\\\n", "").split('\n').map(cut).collect::<Vec<_>>().join("\n")
}

/// A shared configuration file, loaded into memory.
pub(super) struct SharedFile {
    name: &'static str,
    path: PathBuf,
    text: Option<String>,
    pub(super) modified_us: u64,
}

impl SharedFile {
    pub(super) fn read_all(dir: &Path) -> Result<Vec<Self>> {
        let read = |name| {
            let path = dir.join(name);
            let text = match fs::read_to_string(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                text => Some(text.context(format!("could not read \"{}\"", path.display()))?),
            };
            let modified = path.metadata().and_then(|file| file.modified()).unwrap_or(UNIX_EPOCH);
            let modified_us = modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
            Ok(Self { name, path, text, modified_us })
        };
        [HBA_FILE, IDENT_FILE, MAIN_FILE, AUTO_FILE].into_iter().map(read).collect()
    }

    pub(super) fn is_settings_file(&self) -> bool {
        [MAIN_FILE, AUTO_FILE].contains(&self.name)
    }

    pub(super) fn stores_key(&self, key: &str) -> bool {
        match key.split_once('/') {
            Some((_, name)) => {
                self.is_settings_file() && setting_key(self.name, name).as_deref() == Some(key)
            }
            None => !self.is_settings_file() && key == self.name,
        }
    }

    /// Returns whether this configuration file is valid. The settings files can only be validated together, so for
    /// those it returns `settings_load`, which says whether the caller could load them all.
    pub(super) fn is_valid(&self, settings_load: bool) -> bool {
        match self.name {
            HBA_FILE => self
                .text
                .as_deref()
                .is_some_and(|text| HbaRules::parse(text, &self.path.with_file_name("")).is_ok()),
            IDENT_FILE => self
                .text
                .as_deref()
                .is_none_or(|text| IdentMaps::parse(text, &self.path.with_file_name("")).is_ok()),
            _ => settings_load,
        }
    }

    /// Returns the file's values that are shared across the cluster, by their keys in the shared configuration.
    pub(super) fn values(&self) -> BTreeMap<String, String> {
        if !self.is_settings_file() {
            return self.text.iter().map(|text| (self.name.into(), text.clone())).collect();
        }
        let assignments =
            config::parse_lines(self.text.as_deref().unwrap_or_default()).flat_map(|(_, line)| line);
        assignments
            .filter_map(|Assignment { name, value }| Some((setting_key(self.name, &name)?, value)))
            .collect()
    }

    /// Sets or removes a key that belongs to this file. Other settings and comments are preserved.
    pub(super) fn set(&mut self, key: &str, value: Option<&str>) -> Result<()> {
        self.text = match key.split_once('/') {
            Some((_, name)) => {
                Some(config::text_with_setting(self.text.as_deref().unwrap_or_default(), name, value)?)
            }
            None => value.map(String::from),
        };
        Ok(())
    }

    /// Makes a backup copy of the file on disk, and returns the copy's path.
    pub(super) fn back_up(&self) -> Result<PathBuf> {
        let copy = self.path.with_extension("conf.replaced");
        fs::copy(&self.path, &copy).context(copy.display())?;
        Ok(copy)
    }

    pub(super) fn save(&self) -> Result<()> {
        if self.path.is_symlink() {
            tracing::warn!(
                "the cluster's version replaces the link \"{}\"; its target is no longer read",
                self.path.display()
            );
        }
        match &self.text {
            Some(text) => directory::write_durably(&self.path, text),
            None => fs::remove_file(&self.path),
        }
        .context(format!("could not write \"{}\"", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ldap_bind_password_is_hidden() {
        let rules = "host all all all ldap ldapbindpasswd=\"two \\\nwords\"\nlocal all all trust\n";
        assert_eq!(
            normalise_rules(&without_passwords(rules)),
            "host all all all ldap ldapbindpasswd=...; local all all trust"
        );
    }
}

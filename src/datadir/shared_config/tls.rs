//! TLS settings are shared across the cluster, but certificate files are not. An instance keeps its current TLS
//! settings until the certificates named by the cluster's settings load on that instance.

use super::files::{MAIN_FILE, setting_key};
use super::record::{LocalConfigState, SyncAction};
use crate::datadir::config::{self, AUTO_FILE, LOCAL_FILE};
use crate::datadir::options::ServerOptions;
use crate::datadir::settings;
use crate::error::Result;
use redoubt_session::settings::{SettingSource, Settings};

const TLS_SETTINGS: [&str; 5] = ["ssl", "ssl_ca_file", "ssl_cert_file", "ssl_crl_file", "ssl_key_file"];

pub(super) fn is_tls_key(key: &str) -> bool {
    key.split_once('/').is_some_and(|(_, name)| TLS_SETTINGS.contains(&name))
}

/// Returns whether the TLS certificates would load once the cluster's configuration changes are written to the local
/// files. Logs the reason if not.
pub(super) fn would_certificates_load(start: &ServerOptions, replica: &LocalConfigState) -> bool {
    tls_settings_after_sync(start, replica)
        .and_then(|changed| settings::load_tls(&start.directory, &changed))
        .inspect_err(|error| tracing::error!(%error, "could not apply the cluster's TLS settings on this instance; fix the error and reload"))
        .is_ok()
}

fn tls_settings_after_sync(start: &ServerOptions, replica: &LocalConfigState) -> Result<Settings> {
    let mut settings = Settings::default();
    for file in [MAIN_FILE, AUTO_FILE, LOCAL_FILE] {
        let lines = config::parse(&std::fs::read_to_string(start.directory.join(file)).unwrap_or_default())?;
        for name in TLS_SETTINGS {
            let own =
                lines.iter().rfind(|line| line.name.eq_ignore_ascii_case(name)).map(|line| &*line.value);
            let changed = setting_key(file, name)
                .filter(|key| matches!(replica.sync_action(key, own, None), SyncAction::Write { .. }));
            if let Some(value) = changed.map_or(own, |key| replica.record.value(&key)) {
                settings.set_base_value(name, value, SettingSource::ConfigurationFile)?;
            }
        }
    }
    settings::load_arguments(&mut settings, &start.settings)?;
    Ok(settings)
}

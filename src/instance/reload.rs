//! Applies reloads and ALTER SYSTEM changes, whichever instance of the cluster they were requested on.

use crate::datadir::options::ServerOptions;
use crate::datadir::shared_config::{ARCHIVE_SETTINGS, ConfigSyncLevel, ReloadGeneration, SharedConfig};
use crate::datadir::{encryption, settings};
use crate::error::{Error, Result};
use parking_lot::Mutex;
use redoubt_session::settings::Parameter;
use redoubt_session::{Instance, run_blocking};
use redoubt_wire::AuthManager;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct Reloader {
    server_options: ServerOptions,
    authenticator: Arc<AuthManager>,
    shared_config: SharedConfig,
    /// The last cluster-wide reload that this instance has applied. Locked during a reload.
    last_applied_reload: Mutex<ReloadGeneration>,
}

/// Keeps an instance in sync with the cluster's configuration until the result is dropped. The instance must not be
/// serving clients yet.
pub(crate) fn start(
    start: &ServerOptions,
    instance: &Arc<Instance>,
    door: &Arc<AuthManager>,
) -> Result<mpsc::Sender<()>> {
    let shared_config = SharedConfig::open(start)?;
    let reloader = Arc::new(Reloader {
        server_options: start.clone(),
        authenticator: door.clone(),
        shared_config,
        last_applied_reload: Mutex::default(),
    });
    let has_peers = !instance.settings().text(Parameter::InstanceName).is_empty();
    let (asked, altered, scope) = (
        reloader.clone(),
        reloader.clone(),
        if has_peers { ConfigSyncLevel::Reload } else { ConfigSyncLevel::PublishEdits },
    );
    instance.on_reload(move |instance| run_blocking(|| asked.reload(instance, scope)));
    instance.set_alter_system_callback(move |change| {
        run_blocking(|| altered.shared_config.alter_system(change)).map_err(|error| error.to_string())
    });
    let (running, stopped) = mpsc::channel();
    if has_peers {
        // The instance may have waited a long time for its role since it read the access rules.
        reloader.load_and_apply(instance, ConfigSyncLevel::PublishEdits);
        let (instance, thread) =
            (instance.clone(), std::thread::Builder::new().name("redoubt-config".into()));
        thread.spawn(move || reloader.poll_for_reloads(&instance, &stopped)).map_err(Error::ThreadSpawn)?;
    }
    Ok(running)
}

/// Makes a reader that was promoted to writer use the cluster's current archive settings, rather than those from when
/// the reader started.
pub(crate) fn reload_archive_settings(start: &ServerOptions, instance: &Instance) {
    match settings::load_settings(start, true) {
        Ok(settings) => instance.apply_restart_settings(&settings, &ARCHIVE_SETTINGS),
        Err(error) => {
            tracing::error!(%error, "could not load the archive settings; keeping those from this instance's start")
        }
    }
}

impl Reloader {
    fn poll_for_reloads(&self, instance: &Instance, stopped: &mpsc::Receiver<()>) {
        let mut is_failing = false;
        while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let polled = self.shared_config.poll();
            match &polled {
                Ok(mark) if *mark > *self.last_applied_reload.lock() => {
                    self.reload(instance, ConfigSyncLevel::PublishEdits)
                }
                Err(error) if !is_failing => {
                    tracing::warn!(%error, "could not receive changes to the cluster's configuration")
                }
                _ => {}
            }
            is_failing = polled.is_err();
            // A failed reload is not retried.
            let mut done = self.last_applied_reload.lock();
            *done = std::mem::take(&mut *done).max(polled.unwrap_or_default());
        }
    }

    fn reload(&self, instance: &Instance, scope: ConfigSyncLevel) {
        encryption::reload_master_keys();
        if self.load_and_apply(instance, scope) {
            settings::warn_about_unknown_settings(&instance.settings());
            tracing::info!("reloaded the configuration");
        }
    }

    /// Loads and applies the configuration files. Returns false if they could not be loaded, in which case the settings
    /// are unchanged.
    fn load_and_apply(&self, instance: &Instance, scope: ConfigSyncLevel) -> bool {
        let mut done = self.last_applied_reload.lock();
        match self.shared_config.synchronise(scope) {
            Ok(mark) => *done = mark,
            Err(error) => {
                tracing::error!(%error, "could not share the configuration with the other instances")
            }
        }
        let differences = self.shared_config.differences_from_replica().unwrap_or_default();
        differences.iter().for_each(|difference| tracing::warn!("{difference}; see redoubt ctl config"));
        let loaded = settings::reload(&self.server_options).map(|(settings, rules)| {
            for parameter in instance.apply_reloaded_settings(&settings) {
                tracing::warn!(parameter, "cannot be changed without restarting the server");
            }
            self.authenticator.replace_rules(rules);
        });
        if let Err(error) = &loaded {
            tracing::error!(%error, "could not reload the configuration");
            // A mistake in one machine's settings must not leave it open to clients that the other machines reject.
            let (dir, tls) = (&self.server_options.directory, self.authenticator.rules().tls.clone());
            if self.shared_config.is_multi_machine()
                && let Ok(rules) = settings::load_rules(dir, &instance.settings(), tls, true)
            {
                self.authenticator.replace_rules(rules);
            }
        }
        metrics::gauge!("redoubt_configuration_differences")
            .set((differences.len() + usize::from(loaded.is_err())) as f64);
        loaded.is_ok()
    }
}

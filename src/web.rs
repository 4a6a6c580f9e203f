//! The console and the Data API: their ports, and what they need of the cluster.

use crate::credentials::Credentials;
use crate::{ctl, server};
use redoubt_console::Operation;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_wire::{Host, Listeners};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

/// The ports that are set.
pub(crate) struct Ports {
    console: Option<SocketAddr>,
    data_api: Option<u16>,
}

pub(crate) fn data_api_port(settings: &Settings) -> Option<u16> {
    Some(settings.int(Parameter::DataApiPort) as u16).filter(|port| *port > 0)
}

impl Ports {
    /// Each instance has a console, `offset` ports on. The Data API's port is the router's, if there is one.
    pub(crate) fn bind(listeners: &mut Listeners, settings: &Settings, offset: u16) -> Result<Self, String> {
        let (mut console, data_api) = (None, data_api_port(settings));
        let text = settings.text(Parameter::ConsoleAddress);
        if !text.is_empty() {
            let address = text.parse().ok().filter(|address: &SocketAddr| address.port() > 0);
            let address = console.insert(
                address
                    .ok_or(format!("redoubt.console_address: \"{text}\" is not an address with a port"))?,
            );
            address.set_port(address.port().saturating_add(offset));
            if [data_api, Some(settings.int(Parameter::Port) as u16)].contains(&Some(address.port())) {
                return Err("redoubt.console_address needs a port of its own".into());
            }
            listeners
                .bind_also(&[address.ip()], address.port())
                .map_err(|error| format!("console: {error}"))?;
        }
        if let Some(port) = data_api.filter(|_| settings.text(Parameter::InstanceName).is_empty()) {
            listeners
                .bind_also(&server::listen_addresses(settings)?, port)
                .map_err(|error| format!("Data API: {error}"))?;
        }
        Ok(Ports { console, data_api })
    }

    pub(crate) fn serve(&self, host: &mut Host, directory: &Path) {
        let plain = host.clone();
        if let Some(address) = self.console {
            let directory = directory.to_owned();
            let routes =
                redoubt_console::routes(plain.clone(), move |operation| operate(&directory, operation));
            host.serve_http(address.port(), routes, true);
            tracing::info!("the console is at http://{address}/");
        }
        if let Some(port) = self.data_api {
            let credentials = Credentials::of(directory);
            // The router knows that the cluster is in use by the connections that it accepts.
            let keep_alive = host.instance.settings().int(Parameter::PauseAfter) == 0;
            host.serve_http(port, redoubt_data_api::routes(plain, move |id| credentials.key(id)), keep_alive);
        }
    }
}

/// Runs `redoubt ctl` in a process of its own: a failover outlives this instance, and a clone opens a second volume.
fn operate(directory: &Path, operation: &Operation) -> Result<Value, String> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("ctl").stdin(Stdio::null());
    let place = ["-D".as_ref(), directory.as_os_str()];
    match operation {
        Operation::Status => return ctl::status(directory),
        Operation::Backups => command.args(["backup", "list", "--json"]).args(place),
        Operation::Failover { to } => command.args(["failover", &format!("--to={to}")]).args(place),
        Operation::Snapshot { name } => {
            command.args(["snapshot", "create", "--json"]).args(place).args(["--", name])
        }
        Operation::Clone { directory } if Path::new(directory).is_relative() => {
            return Err("the clone's directory must be an absolute path".into());
        }
        Operation::Clone { directory } => {
            command.args(["clone", "--json"]).args(place).args(["--", directory])
        }
    };
    let output = command.output().map_err(|error| format!("could not run redoubt ctl: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr)
            .lines()
            .last()
            .unwrap_or("redoubt ctl has failed")
            .trim_start_matches("redoubt: ")
            .into());
    }
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
}

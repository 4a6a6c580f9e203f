//! Sets up the web console and the Data API: their ports, and their access to the cluster.

use crate::datadir::credentials::Credentials;
use crate::error::{Context, Result};
use crate::instance::server::{self, AdminCallbacks};
use redoubt_console::history::LoadHistory;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_wire::{ConnectionHost, Listeners};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

/// The configured ports of the consoles and the Data API.
pub(crate) struct WebPorts {
    console: Option<SocketAddr>,
    writer_console: Option<SocketAddr>,
    data_api: Option<u16>,
}

pub(crate) fn data_api_port(settings: &Settings) -> Option<u16> {
    Some(settings.int(Parameter::DataApiPort) as u16).filter(|port| *port > 0)
}

/// Returns the address of the console that always routes to the current writer.
pub(crate) fn writer_console_address(settings: &Settings) -> Result<Option<SocketAddr>> {
    let port = settings.int(Parameter::WriterConsolePort) as u16;
    if port == 0 {
        return Ok(None);
    }
    let own =
        console_address(settings)?.ok_or("redoubt.writer_console_port needs redoubt.console_address")?;
    if [own.port(), settings.int(Parameter::Port) as u16].contains(&port)
        || data_api_port(settings) == Some(port)
    {
        return Err("redoubt.writer_console_port needs a port of its own".into());
    }
    Ok(Some(SocketAddr::new(own.ip(), port)))
}

/// Returns the address of the first instance's console.
pub(crate) fn console_address(settings: &Settings) -> Result<Option<SocketAddr>> {
    let text = settings.text(Parameter::ConsoleAddress);
    if text.is_empty() {
        return Ok(None);
    }
    let address = text.parse().ok().filter(|address: &SocketAddr| address.port() > 0);
    Ok(Some(address.ok_or(format!("redoubt.console_address: \"{text}\" is not an address with a port"))?))
}

impl WebPorts {
    /// Binds the web ports. This instance's own console uses the configured port plus `offset`. If there is a router,
    /// it binds the ports of the writer's console and the Data API instead.
    pub(crate) fn bind(listeners: &mut Listeners, settings: &Settings, offset: u16) -> Result<Self> {
        let (mut console, data_api) = (console_address(settings)?, data_api_port(settings));
        let (writer_console, has_router) =
            (writer_console_address(settings)?, !settings.text(Parameter::InstanceName).is_empty());
        if let Some(address) = &mut console {
            address.set_port(address.port().saturating_add(offset));
            if [data_api, Some(settings.int(Parameter::Port) as u16)].contains(&Some(address.port())) {
                return Err("redoubt.console_address needs a port of its own".into());
            }
            listeners.bind_extra_port(&[address.ip()], address.port()).context("console")?;
        }
        if let Some(address) = writer_console.filter(|_| !has_router) {
            listeners
                .bind_extra_port(&[address.ip()], address.port())
                .context("redoubt.writer_console_port")?;
        }
        if let Some(port) = data_api.filter(|_| !has_router) {
            listeners.bind_extra_port(&server::listen_addresses(settings)?, port).context("Data API")?;
        }
        Ok(WebPorts { console, writer_console, data_api })
    }

    pub(crate) fn has_console(&self) -> bool {
        self.console.is_some()
    }

    pub(crate) fn serve(
        &self,
        host: &mut ConnectionHost,
        directory: &Path,
        services: AdminCallbacks,
        history: Option<Arc<LoadHistory>>,
    ) {
        let plain = host.clone();
        if let Some((address, history)) = self.console.zip(history) {
            let directory = directory.to_owned();
            let routes = redoubt_console::routes(plain.for_console(), history, move |operation| {
                (services.handle_console_operation)(&directory, operation)
                    .map_err(|reason| reason.to_string())
            });
            if let Some(address) = self.writer_console {
                // The router chooses the instance per connection, so each request needs a new connection.
                host.serve_http(address.port(), routes.clone(), false);
                tracing::info!("the writer's console is at http://{address}/");
            }
            host.serve_http(address.port(), routes, true);
            tracing::info!("the console is at http://{address}/");
        }
        if let Some(port) = self.data_api {
            let credentials = Credentials::new(directory);
            // The router detects that the cluster is in use only from the connections that it accepts.
            let keep_alive = host.instance.settings().int(Parameter::PauseAfter) == 0;
            host.serve_http(
                port,
                redoubt_data_api::routes(plain, move |id| {
                    credentials.access_key(id).map_err(|reason| reason.to_string())
                }),
                keep_alive,
            );
        }
    }
}

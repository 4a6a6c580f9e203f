//! The socket on which `redoubt branch` and the managers of other machines reach this directory's manager.

use super::failure::Failure;
pub(crate) use super::failure::to_command_error;
pub(crate) use super::manager::MAX_INIT_SCRIPT_BYTES;
use super::manager::Manager;
use super::remote;
use crate::datadir::requests::{self, RequestConnection};
use crate::error::Result;
use redoubt_error::{PgError, code};
use redoubt_session::branches::{NewBranch, ResetTarget};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const MANAGER_SOCKET: &str = "branch_manager";

/// A request to a manager.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Create(NewBranch),
    Reset {
        name: String,
        target: ResetTarget,
    },
    SetOutsideAccess {
        name: String,
        is_allowed: bool,
    },
    /// A request from another machine, for this one only. Without its router, a machine would reach itself.
    ForMachine {
        machine_id: u16,
        request: Box<Request>,
    },
    /// Starts a branch, and keeps it in use until the caller disconnects.
    Lease {
        name: String,
    },
    /// Turns this connection into one to the branch's private socket.
    Connect {
        name: String,
    },
}

/// The answer to every request.
pub(crate) type Response = Result<(), Failure>;

/// Opens the socket, unless this manager has done so before.
pub(super) fn serve(manager: &Arc<Manager>) {
    manager.serves_requests.call_once(|| {
        let asked = manager.clone();
        let handle = move |request, call| answer(&asked, request, call);
        if let Err(error) = requests::serve(&manager.store.directory, MANAGER_SOCKET, handle) {
            tracing::warn!(%error, "could not open the socket for redoubt branch");
        }
    });
}

fn answer(manager: &Manager, request: Request, call: RequestConnection) {
    let check = || match call.has_caller_gone() {
        true => Err(PgError::new(code::QUERY_CANCELED, "the command was interrupted")),
        false => Ok(()),
    };
    let request = match request {
        Request::ForMachine { machine_id, request } if manager.store.machine_id == Some(machine_id) => {
            *request
        }
        request => request,
    };
    let outcome = match &request {
        Request::ForMachine { .. } => return call.respond_with_error("the router is not running".into()),
        Request::Create(branch) => manager.create_branch(branch, &check),
        Request::Reset { name, target } => manager.reset_branch(name, *target, &check),
        Request::SetOutsideAccess { name, is_allowed } => {
            manager.change_outside_access(name, *is_allowed, &check)
        }
        Request::Lease { name } | Request::Connect { name } => {
            match manager.connect_to_branch(name, &check) {
                Ok(endpoint) => {
                    return remote::serve(call, &endpoint, matches!(request, Request::Connect { .. }));
                }
                Err(error) => Err(error),
            }
        }
    };
    call.respond(Ok::<Response, _>(outcome.map_err(Failure::from)));
}

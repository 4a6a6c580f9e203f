//! Administrative operations on a cluster, requested by `redoubt ctl`, the console or a health probe. They return typed
//! results and print nothing.

pub(crate) mod backups;
pub(crate) mod branches;
pub(crate) mod check;
pub(crate) mod clones;
pub(crate) mod console;
pub(crate) mod copies;
pub(crate) mod inspect;
pub(crate) mod keys;
pub(crate) mod maintenance;
pub(crate) mod major_upgrade;
pub(crate) mod nodes;
mod probes;
pub(crate) mod process_control;
pub(crate) mod reachability;
pub(crate) mod restart;
pub(crate) mod status;
pub(crate) mod upgrade;

use crate::backup::archiving;
use crate::instance::server::AdminCallbacks;

/// The administrative callbacks that every server is started with.
pub(crate) const ADMIN_SERVICES: AdminCallbacks = AdminCallbacks {
    handle_console_operation: console::handle_operation,
    connect_to_writer: |directory, socket| crate::cluster::connect_to_socket(directory, None, socket),
    update_metrics: archiving::update_archive_metrics,
    evaluate_probe: probes::evaluate_probe,
    check_upgrade: upgrade::check_installed_binary,
    start_branch_manager: |start, instance| {
        crate::managed_branches::start(start, instance, crate::cluster::connect_to_socket)
    },
};

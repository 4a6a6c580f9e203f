//! `redoubt ctl node`.

use crate::admin::nodes::{NodeManager, NodeRow};
use crate::admin::reachability::unreachable_nodes;
use crate::cli::output;
use crate::datadir::topology::DataDirectory;
use crate::error::Result;
use std::path::PathBuf;
use std::time::Duration;

/// The default number of seconds that `ctl node drain` waits for the next segment to leave the node. It is long because
/// copying a large segment over a slow network is slow.
const DRAIN_TIMEOUT_S: u64 = 3600;

/// Arguments of `redoubt ctl node`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The action to perform.
    #[arg(value_enum)]
    action: Action,
    /// The node's number.
    #[arg(required_if_eq_any = [("action", "add"), ("action", "drain"), ("action", "remove")])]
    node: Option<u16>,
    /// The directory of any member of the cluster.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// With drain: returns at once. The node becomes a spare when its segments have moved.
    #[arg(long)]
    no_wait: bool,
    /// With drain: fails if no segment leaves the node for this long, by default an hour. The drain itself continues.
    #[arg(short, long, value_name = "SECONDS", conflicts_with = "no_wait")]
    timeout: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Action {
    /// Shows all nodes.
    List,
    /// Allows segments to be placed on a node that has joined.
    Add,
    /// Moves a node's segments to other nodes in its zone, and waits until that is done. The node need not be running.
    Drain,
    /// Removes a node that has no segments from the cluster.
    Remove,
}

/// Performs the action, then prints the updated table of nodes.
pub(super) fn run(Arguments { action, node, directory, no_wait, timeout }: Arguments) -> Result<()> {
    if no_wait && action != Action::Drain {
        return Err("--no-wait applies only to drain".into());
    }
    if timeout.is_some() && action != Action::Drain {
        return Err("--timeout applies only to drain".into());
    }
    let limit = Duration::from_secs(timeout.unwrap_or(DRAIN_TIMEOUT_S));
    let directory = DataDirectory::read(&directory)?;
    let nodes = NodeManager::open(&directory)?;
    if let Some(id) = node {
        match action {
            Action::List => _ = nodes.find(id)?,
            Action::Add => nodes.add(id)?,
            Action::Drain if no_wait => nodes.begin_drain(id)?,
            Action::Drain => nodes.drain(id, limit, |left| eprintln!("node {id}: segments left: {left}"))?,
            Action::Remove => nodes.remove(id)?,
        }
    }
    let unreachable = unreachable_nodes(&directory)?;
    let mut table = "node  zone  segments  state\n".to_owned();
    for NodeRow { entry, segments, state } in nodes.list()? {
        let state = format!("{state:?}").to_lowercase()
            + if unreachable.contains(&entry.node_id()) { ", unreachable" } else { "" };
        table += &format!("{:>4}  {:>4}  {segments:>8}  {state}\n", entry.id, entry.zone);
    }
    output::print(&table)
}

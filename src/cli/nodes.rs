//! `redoubt ctl node`.

use crate::admin::nodes::{NodeRow, Nodes};
use crate::admin::reachability::unreachable_nodes;
use crate::cli::output;
use crate::datadir::topology::DataDirectory;
use crate::error::Result;
use std::path::PathBuf;
use std::time::Duration;

/// Copying one large segment over a slow network can take a good part of this.
const DRAIN_TIMEOUT_S: u64 = 3600;

/// Arguments of `redoubt ctl node`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// What to do.
    #[arg(value_enum)]
    action: Action,
    /// The node's number.
    #[arg(required_if_eq_any = [("action", "add"), ("action", "drain"), ("action", "remove")])]
    node: Option<u16>,
    /// The directory of any member of the cluster.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// With drain: returns at once. The node is a spare when its segments have moved.
    #[arg(long)]
    no_wait: bool,
    /// With drain: fails if no segment leaves the node for so long, by default an hour. The drain itself goes on.
    #[arg(short, long, value_name = "SECONDS", conflicts_with = "no_wait")]
    timeout: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Action {
    /// Shows all nodes.
    List,
    /// Lets a node that has joined get segments.
    Add,
    /// Moves a node's segments to others of its zone, and waits for that. The node need not run.
    Drain,
    /// Forgets a node that holds no segment.
    Remove,
}

/// Prints the table of nodes as it is afterwards.
pub(super) fn run(Arguments { action, node, directory, no_wait, timeout }: Arguments) -> Result<()> {
    if no_wait && action != Action::Drain {
        return Err("--no-wait is for drain".into());
    }
    if timeout.is_some() && action != Action::Drain {
        return Err("--timeout is for drain".into());
    }
    let limit = Duration::from_secs(timeout.unwrap_or(DRAIN_TIMEOUT_S));
    let directory = DataDirectory::read(&directory)?;
    let nodes = Nodes::of(&directory)?;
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
            + if unreachable.contains(&entry.node()) { ", unreachable" } else { "" };
        table += &format!("{:>4}  {:>4}  {segments:>8}  {state}\n", entry.id, entry.zone);
    }
    output::print(&table)
}

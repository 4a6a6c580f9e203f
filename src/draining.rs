//! `redoubt ctl node`: which storage nodes of a cluster on several machines hold segments.

use crate::joining::Machine;
use redoubt_client::Placement;
use redoubt_protocol::NodeId;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

/// How often `drain` looks how far the writer is.
const LOOK: Duration = Duration::from_millis(250);

/// Arguments of `redoubt ctl node`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[arg(value_enum)]
    action: Action,
    /// The node's number.
    #[arg(required_if_eq_any = [("action", "add"), ("action", "drain"), ("action", "remove")])]
    node: Option<u16>,
    /// The directory of any member of the cluster.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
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

fn state(id: u16, placement: &Placement) -> &'static str {
    let node = NodeId::new(id);
    match (placement.nodes.iter().any(|(active, _)| *active == node), placement.segments.contains_key(&node))
    {
        (true, _) => "active",
        (false, true) => "draining",
        (false, false) => "spare",
    }
}

/// Returns the table of nodes as it is afterwards.
pub(crate) fn run(Arguments { action, node, directory }: &Arguments) -> Result<String, Box<dyn Error>> {
    let machine = Machine::read(directory)?
        .ok_or("only a cluster made with redoubt cluster init can change its nodes")?;
    let etcd = machine.etcd()?;
    if let Some(id) = *node {
        let registry = machine.registry(&etcd)?;
        let entry = registry
            .nodes
            .iter()
            .find(|entry| entry.id == id)
            .ok_or(format!("the cluster has no node {id}"))?;
        match (action, state(id, &Placement::read(&etcd)?)) {
            (Action::List, _) | (Action::Add, "active") | (Action::Drain, "spare") => {}
            (Action::Add, _) => Placement::add(&etcd, entry.node(), entry.protocol_zone())?,
            (Action::Drain, _) => {
                Placement::drain(&etcd, entry.node())?;
                let mut said = None;
                while let Some(left) = Placement::read(&etcd)?.segments.remove(&entry.node()) {
                    if said.replace(left) != Some(left) {
                        eprintln!("node {id}: segments left: {left}");
                    }
                    std::thread::park_timeout(LOOK);
                }
            }
            (Action::Remove, "spare") => {
                machine.change_registry(&etcd, |registry| registry.nodes.retain(|entry| entry.id != id))?;
            }
            (Action::Remove, _) => return Err(format!("node {id} has to be drained first").into()),
        }
    }
    let (registry, placement) = (machine.registry(&etcd)?, Placement::read(&etcd)?);
    let rows = registry.nodes.iter().map(|entry| {
        let segments = placement.segments.get(&entry.node()).unwrap_or(&0);
        format!("{:>4}  {:>4}  {segments:>8}  {}\n", entry.id, entry.zone, state(entry.id, &placement))
    });
    Ok("node  zone  segments  state\n".to_owned() + &rows.collect::<String>())
}

//! A cluster on several machines: `redoubt cluster init`, and what `--join` makes of a directory.
//!
//! ```text
//! DIR/machine.json   where etcd is, this member's number, its address
//! DIR/tls/           its certificate and key, and the authority's certificate; not the authority's key
//! ```

use crate::datadir::directory::{self, Found, Mode};
use crate::datadir::members::NodeEntry;
use crate::datadir::shared_config;
use crate::error::{Context, Result};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use redoubt_client::{MetadataError, MetadataStore, SEGMENTS_PER_ZONE};
use redoubt_etcd::Etcd;
use redoubt_protocol::NodeId;
use redoubt_quic::{MemberName, tls};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::{fs, io};

const MACHINE_FILE: &str = "machine.json";
const REGISTRY_KEY: &str = "registry";
const ZONES: [char; 3] = ['a', 'b', 'c'];

/// How a member joins. Needed for its first start only.
#[derive(Clone, Default)]
pub(crate) struct Joining {
    /// The cluster's token.
    pub(crate) join: Option<String>,
    /// The address at which other machines reach this one.
    pub(crate) advertise: Option<IpAddr>,
}

#[derive(Serialize, Deserialize)]
struct Token {
    metadata: String,
    cluster: u64,
    authority_key: String,
}

/// Who has joined. Numbers are not used twice.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Registry {
    /// Random: tells this cluster from an earlier one of the same name.
    cluster: u64,
    pub(crate) segment_pages: Option<u64>,
    pub(crate) nodes: Vec<NodeEntry>,
    last_node: u16,
    last_instance: u16,
}

impl Registry {
    /// Whether there are enough nodes for a volume.
    pub(crate) fn has_all_zones(&self) -> bool {
        ZONES
            .iter()
            .all(|zone| self.nodes.iter().filter(|node| node.zone == *zone).count() >= SEGMENTS_PER_ZONE)
    }
}

/// What a member's directory says of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Machine {
    metadata: String,
    cluster: u64,
    pub(crate) id: u16,
    pub(crate) is_node: bool,
    pub(crate) address: IpAddr,
}

impl Machine {
    /// Nothing unless the directory has joined a cluster.
    pub(crate) fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(MACHINE_FILE);
        let read = || -> io::Result<Self> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };
        path.exists().then(read).transpose().context(format!("\"{}\"", path.display()))
    }

    pub(crate) fn etcd(&self) -> Result<Etcd> {
        Ok(Etcd::new(&self.metadata)?)
    }

    pub(crate) fn registry(&self, etcd: &dyn MetadataStore) -> Result<Registry> {
        self.change_registry(etcd, |_| ())
    }

    /// Returns it as it is afterwards.
    pub(crate) fn change_registry(
        &self,
        etcd: &dyn MetadataStore,
        change: impl Fn(&mut Registry),
    ) -> Result<Registry> {
        loop {
            let stored = etcd.read(REGISTRY_KEY)?;
            let found = stored
                .and_then(|stored| Some((serde_json::from_slice::<Registry>(&stored.value).ok()?, stored)));
            let found = found.filter(|(registry, _)| registry.cluster == self.cluster);
            let (mut registry, stored) =
                found.ok_or(format!("{} does not hold this cluster", self.metadata))?;
            let encode = |registry: &Registry| serde_json::to_vec(registry).expect("a registry is JSON");
            let before = encode(&registry);
            change(&mut registry);
            let changed = Some(encode(&registry)).filter(|after| *after != before);
            match changed.map(|after| etcd.compare_and_set(REGISTRY_KEY, Some(stored.revision), &after)) {
                None | Some(Ok(_)) => return Ok(registry),
                Some(Err(MetadataError::Conflict)) => {}
                Some(Err(error)) => return Err(error.into()),
            }
        }
    }
}

/// Makes a cluster in etcd. Returns its join token.
pub(crate) fn init(metadata: &str, segment_pages: Option<u64>) -> Result<String> {
    let (etcd, cluster) = (Etcd::new(metadata)?, getrandom::u64()?);
    let token = Token { metadata: metadata.into(), cluster, authority_key: tls::new_authority_key()? };
    if etcd.read(REGISTRY_KEY)?.is_some() {
        return Err(format!("{metadata} holds a cluster already").into());
    }
    redoubt_crypto::is_on().then(redoubt_crypto::MasterKeys::get).transpose()?;
    let registry = Registry { cluster, segment_pages, ..Registry::default() };
    etcd.compare_and_set(REGISTRY_KEY, None, &serde_json::to_vec(&registry)?)?;
    if redoubt_crypto::is_on() {
        shared_config::admit(&etcd)?;
    }
    Ok(BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(&token)?))
}

/// What a directory joins as.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Instance,
    Node { zone: Option<char> },
}

impl Joining {
    /// Joins if it is asked to and has not yet. Returns the member that the directory is, if it is one.
    pub(crate) fn enter(&self, dir: &Path, part: Part) -> Result<Option<Machine>> {
        let decode = |text: &str| {
            serde_json::from_slice::<Token>(&BASE64_URL_SAFE_NO_PAD.decode(text.trim()).ok()?).ok()
        };
        let token = self
            .join
            .as_deref()
            .map(|text| decode(text).ok_or("--join: this is not a cluster's token"))
            .transpose()?;
        if let Some(token) = &token
            && Mode::of(dir).is_none()
            && directory::examine(dir, Mode::Processes)? != Found::Cluster
        {
            self.join_as(dir, token, part).context("could not join")?;
        }
        let machine = Machine::read(dir)?;
        if token.is_some_and(|token| machine.as_ref().is_none_or(|machine| machine.cluster != token.cluster))
        {
            return Err(format!("directory \"{}\" belongs to another cluster", dir.display()).into());
        }
        match machine {
            Some(Machine { is_node, .. }) if is_node == (part == Part::Instance) => Err(format!(
                "directory \"{}\" is started with redoubt {}",
                dir.display(),
                if is_node { "node" } else { "start" }
            )
            .into()),
            machine => Ok(machine),
        }
    }

    fn join_as(&self, dir: &Path, token: &Token, part: Part) -> Result<()> {
        let zone = match part {
            Part::Instance => None,
            Part::Node { zone } => {
                Some(zone.filter(|zone| ZONES.contains(zone)).ok_or("a node needs --zone a, b or c")?)
            }
        };
        let etcd = Etcd::new(&token.metadata)?;
        let address =
            self.advertise.or_else(|| etcd.servers().iter().find_map(|server| address_towards(server)));
        let address = address.ok_or("there is no route to etcd")?;
        let mut machine = Machine {
            metadata: token.metadata.clone(),
            cluster: token.cluster,
            id: 0,
            is_node: zone.is_some(),
            address,
        };
        machine.registry(&etcd)?;
        shared_config::admit(&etcd)?;
        directory::begin(dir)?;
        shared_config::deny_access(dir)?;
        let registry = machine.change_registry(&etcd, |registry| match zone {
            None => registry.last_instance += 1,
            Some(zone) => {
                registry.last_node += 1;
                registry.nodes.push(NodeEntry { id: registry.last_node, zone });
            }
        })?;
        machine.id = if machine.is_node { registry.last_node } else { registry.last_instance };
        let name =
            if machine.is_node { MemberName::Node(NodeId::new(machine.id)) } else { MemberName::Writer };
        let _no_earlier_attempt = fs::remove_dir_all(dir.join("tls"));
        tls::issue_under(&dir.join("tls"), &token.authority_key, &[name])?;
        directory::write_durably(&dir.join(MACHINE_FILE), &serde_json::to_string_pretty(&machine)?)?;
        Ok(directory::finish(dir, Mode::Processes)?)
    }
}

/// The address that this machine would send from. Nothing is sent.
fn address_towards(server: &str) -> Option<IpAddr> {
    let server = server.to_socket_addrs().ok()?.next()?;
    let socket = UdpSocket::bind(if server.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" }).ok()?;
    socket.connect(server).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
}

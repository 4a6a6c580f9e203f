//! Joins a data directory to a multi-machine cluster (`--join`).
//!
//! ```text
//! DIR/machine.json   the metadata store's URL and login, and this member's ID and address
//! DIR/tls/           this member's certificate and key, and the CA certificate; not the CA key
//! ```

use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::join_token::{EncryptedCaKey, JoinToken};
use crate::datadir::members::NodeEntry;
use crate::datadir::metadata::{self, ClusterStore, LOCAL_COPY_FOLDER};
use crate::datadir::registry::{Certificate, Location, Registry, ZONES};
use crate::datadir::shared_config;
use crate::error::{Context, Error, Result};
use redoubt_client::{MetadataStore, MirroredMetadata};
use redoubt_metadata::{EtcdCredentials, RemoteStore};
use redoubt_protocol::CopyCount;
use redoubt_protocol::NodeId;
use redoubt_quic::{Identity, MemberName, tls};
use serde::{Deserialize, Serialize};
use std::io::Write;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::{fs, io};

const MACHINE_FILE: &str = "machine.json";

/// The options for joining a cluster and advertising this member's address.
#[derive(Clone, Default)]
pub(crate) struct JoinOptions {
    /// The cluster's join token.
    pub(crate) join_token: Option<String>,
    /// The address or host name at which other machines reach this one.
    pub(crate) advertise: Option<String>,
    /// Whether all TCP clients need a password, if this is the cluster's first member.
    pub(crate) requires_tcp_password_at_init: bool,
}

/// A member of a multi-machine cluster, as described by its `machine.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Machine {
    #[serde(skip)]
    pub(super) directory: PathBuf,
    pub(super) metadata: String,
    #[serde(default)]
    etcd: EtcdCredentials,
    pub(crate) cluster: u64,
    pub(crate) id: u16,
    pub(crate) is_node: bool,
    pub(crate) address: IpAddr,
    /// The last value of `--advertise`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    advertise: Option<String>,
}

impl Machine {
    /// Reads `machine.json`. Returns `None` if the directory has not joined a cluster.
    pub(crate) fn read(directory: &Path) -> Result<Option<Self>> {
        Ok(Self::read_stored(directory)?
            .map(|stored| Self { etcd: stored.etcd.with_env_overrides(), ..stored }))
    }

    fn read_stored(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(MACHINE_FILE);
        let read = || -> io::Result<Self> {
            let stored: Self = serde_json::from_slice(&fs::read(&path)?)?;
            Ok(Self { directory: directory.into(), ..stored })
        };
        path.exists().then(read).transpose().context(format!("\"{}\"", path.display()))
    }

    /// Opens the cluster's metadata store, mirrored to the member's local copy.
    pub(crate) fn open_store(&self) -> Result<MirroredMetadata> {
        metadata::with_local_copy(&self.directory, self.connect()?)
    }

    pub(crate) fn read_registry(&self, store: &dyn MetadataStore) -> Result<Registry> {
        Registry::read(store)
    }

    /// Connects to the metadata store without mirroring it to the member's local copy, so that nothing is written to
    /// the member's directory.
    pub(crate) fn connect(&self) -> Result<ClusterStore> {
        let directory = self.directory.clone();
        let stored_user = move || Self::read_stored(&directory).ok()??.etcd.user;
        let remote = match RemoteStore::new(&self.metadata, &self.etcd)? {
            RemoteStore::Etcd(etcd) => RemoteStore::Etcd(etcd.with_credential_reload(stored_user)),
            other => other,
        };
        Ok(ClusterStore::new(remote, &self.metadata, self.cluster))
    }

    /// Records where the member runs, if its environment says so. Only the status needs that, so a failure is not fatal.
    fn record_location(&self) {
        let location = Location::from_environment();
        if location.is_unknown() {
            return;
        }
        let record = |registry: &mut Registry| {
            let is_own = |listed: &&mut Certificate| (listed.is_node, listed.id) == (self.is_node, self.id);
            registry.certificates.iter_mut().filter(is_own).for_each(|own| own.location = location.clone());
            Ok(())
        };
        if let Err(error) = self.open_store().and_then(|store| Registry::update(&store, record)) {
            tracing::warn!(%error, "could not record this member's machine and zone");
        }
    }

    /// Updates the member's address at startup, since the member may have restarted at another address with the same
    /// disk.
    fn refresh_address(self, advertise: Option<&str>) -> Result<Self> {
        let advertise = advertise.map(String::from).or_else(|| self.advertise.clone());
        let may_stay = advertise == self.advertise && is_local_address(self.address);
        if may_stay && advertise.is_none() {
            return Ok(self);
        }
        let address = match find_address(advertise.as_deref(), self.connect()?.servers()) {
            Err(_) if may_stay => self.address,
            found => found?,
        };
        if (address, &advertise) != (self.address, &self.advertise)
            && let Some(stored) = Self::read_stored(&self.directory)?
        {
            // Take the locks first, because the member may still be running at its current address.
            let lock = |dir| {
                directory::lock(dir, dir).and_then(|own| Ok((own, directory::lock_member_directories(dir)?)))
            };
            let _locks = (!crate::program::is_restarted()).then(|| lock(&self.directory)).transpose()?;
            tracing::info!(before = %self.address, %address, "the member's address has changed");
            Self { address, advertise: advertise.clone(), ..stored }.write()?;
        }
        Ok(Self { address, advertise, ..self })
    }

    pub(super) fn with_metadata_url(self, url: Option<&str>) -> Self {
        Self { metadata: url.map_or(self.metadata, str::to_owned), ..self }
    }

    pub(crate) fn identity(&self) -> Result<Identity> {
        Ok(Identity::load(&self.directory.join("tls"), self.certificate_name())?)
    }

    fn certificate_name(&self) -> MemberName {
        if self.is_node { MemberName::Node(NodeId::new(self.id)) } else { MemberName::Writer }
    }

    /// Writes `machine.json`. Only its owner can read it, because it may contain a password.
    pub(super) fn write(&self) -> Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(&self.directory)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.as_file().sync_all()?;
        file.persist(self.directory.join(MACHINE_FILE)).map_err(io::Error::from)?;
        Ok(fs::File::open(&self.directory)?.sync_all()?)
    }

    /// Allocates a member ID in the registry and issues a certificate. If an earlier attempt was written to the
    /// registry but not acknowledged, its entry is recognised by its certificate and reused. Otherwise the registry
    /// would list a member that never starts.
    fn register(&mut self, registry: &mut Registry, token: &JoinToken, zone: Option<char>) -> Result<()> {
        let is_node = self.is_node;
        for listed in registry.certificates.iter().filter(|listed| listed.is_node == is_node) {
            self.id = listed.id;
            if self.identity().is_ok_and(|own| own.fingerprint() == listed.fingerprint) {
                return Ok(());
            }
        }
        let (key, last_id) = (token.authority_key(registry)?, registry.last_assigned_id_mut(is_node));
        *last_id = last_id.checked_add(1).ok_or("the cluster has run out of member IDs")?;
        self.id = *last_id;
        let _no_earlier_attempt = fs::remove_dir_all(self.directory.join("tls"));
        tls::issue_certificates_with_ca_key(&self.directory.join("tls"), &key, &[self.certificate_name()])?;
        let (id, identity) = (self.id, self.identity()?);
        let authority_key = Some(EncryptedCaKey::new(&key, identity.derived_symmetric_key()));
        registry.certificates.push(Certificate {
            is_node,
            id,
            name: std::env::var("REDOUBT_MEMBER_NAME").ok(),
            location: Location::from_environment(),
            fingerprint: identity.fingerprint(),
            authority_key,
        });
        registry.nodes.extend(zone.map(|zone| NodeEntry { id, zone }));
        registry.never_added.extend((is_node && registry.copies() == CopyCount::One).then_some(id));
        Ok(())
    }
}

/// The kind of member that a directory joins as.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberKind {
    Instance,
    Node { zone: Option<char> },
}

impl JoinOptions {
    /// Joins the cluster if a token was given and the directory has not joined yet. Returns the directory's membership
    /// details, if it is a member.
    pub(crate) fn join_if_needed(&self, dir: &Path, part: MemberKind) -> Result<Option<Machine>> {
        // Skip resolving a URL that names the member's own store, which may have to be rebuilt from this very
        // directory.
        let joined = ProcessMode::detect(dir)
            .map(|_| Machine::read(dir))
            .transpose()?
            .flatten()
            .map(|own| own.metadata);
        let token = self
            .join_token
            .as_deref()
            .filter(|_| self.join_token != joined)
            .map(JoinToken::resolve)
            .transpose()?;
        if let Some(token) = &token
            && ProcessMode::detect(dir).is_none()
            && directory::detect_state(dir, ProcessMode::Processes)? != DirectoryState::HasCluster
        {
            self.join_as_member(dir, token, part).context("could not join")?;
        }
        let machine = Machine::read(dir)?;
        if token.is_some_and(|token| machine.as_ref().is_none_or(|machine| machine.cluster != token.cluster))
        {
            return Err(Error::BelongsToOtherCluster(dir.into()));
        }
        match machine {
            Some(Machine { is_node, .. }) if is_node == (part == MemberKind::Instance) => Err(format!(
                "directory \"{}\" must be started with redoubt {}",
                dir.display(),
                if is_node { "node" } else { "start" }
            )
            .into()),
            Some(machine) => {
                machine.refresh_address(self.advertise.as_deref()).inspect(Machine::record_location).map(Some)
            }
            None if self.advertise.is_some() => {
                Err("--advertise needs --join, or a directory that has joined".into())
            }
            None => Ok(None),
        }
    }

    fn join_as_member(&self, dir: &Path, token: &JoinToken, part: MemberKind) -> Result<()> {
        let zone = match part {
            MemberKind::Instance => None,
            MemberKind::Node { zone } => {
                Some(zone.filter(|zone| ZONES.contains(zone)).ok_or("a node needs --zone a, b or c")?)
            }
        };
        let store = token.connect()?;
        let registry = Registry::read(&store)?;
        token.authority_key(&registry)?;
        if zone.is_some_and(|zone| !ZONES[..registry.copies().zone_count()].contains(&zone)) {
            return Err("a cluster with one copy has only zone a".into());
        }
        let mut machine = Machine {
            directory: dir.into(),
            metadata: token.metadata.clone(),
            etcd: EtcdCredentials::default().with_env_overrides(),
            cluster: token.cluster,
            id: 0,
            is_node: zone.is_some(),
            address: find_address(self.advertise.as_deref(), store.servers())?,
            advertise: self.advertise.clone(),
        };
        let rules = super::access_rules::initial_rules(self.requires_tcp_password_at_init);
        shared_config::check_new_member_encryption(&token.open_store()?, Some(rules))?;
        let _lock = directory::begin_initialization(dir)?;
        shared_config::write_reject_all_hba_file(dir)?;
        let _no_earlier_attempt = fs::remove_dir_all(dir.join(LOCAL_COPY_FOLDER));
        Registry::update(&machine.open_store()?, |registry| machine.register(registry, token, zone))?;
        machine.write()?;
        Ok(directory::finish_initialization(dir, ProcessMode::Processes)?)
    }
}

/// Returns this machine's address: the one that `--advertise` names, or else the one from which it reaches the metadata
/// store's `servers`.
fn find_address(advertise: Option<&str>, servers: &[String]) -> Result<IpAddr> {
    let Some(host) = advertise else { return choose_advertised_address(servers, source_addresses_for) };
    if let Ok(address) = host.parse() {
        return if is_local_address(address) {
            Ok(address)
        } else {
            Err(format!("this machine does not have the address {address}; give its own with --advertise")
                .into())
        };
    }
    let resolved = (host, 0).to_socket_addrs().into_iter().flatten();
    let mut own: Vec<_> = resolved.map(|at| at.ip()).filter(|address| is_local_address(*address)).collect();
    // Members reach each other within one address family, which is most likely the store's.
    let sources: Vec<_> = servers.iter().flat_map(|server| source_addresses_for(server)).collect();
    own.sort_by_key(|address| sources.iter().all(|source| source.is_ipv4() != address.is_ipv4()));
    choose_advertised_address(servers, |_| own.clone()).map_err(|_| Error::UnresolvedHost(host.into()))
}

fn is_local_address(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Picks the address at which other machines should reach this one. A machine's own name often resolves to a loopback
/// address, which is accepted only if the metadata store's URL shows that the whole cluster is on this machine.
fn choose_advertised_address(
    servers: &[String],
    sources_towards: impl Fn(&str) -> Vec<IpAddr>,
) -> Result<IpAddr> {
    let is_local = |server: &String| {
        server.starts_with("localhost:") || server.parse::<SocketAddr>().is_ok_and(|at| at.ip().is_loopback())
    };
    let mut sources = servers.iter().flat_map(|server| sources_towards(server));
    let found = sources.find(|source| !source.is_loopback() || servers.iter().all(is_local));
    Ok(found.ok_or(
        "could not determine this machine's address from the route to the metadata store; specify it with --advertise",
    )?)
}

/// Returns the source addresses that this machine would use to reach `server`. No packet is sent.
fn source_addresses_for(server: &str) -> Vec<IpAddr> {
    let source = |server: SocketAddr| {
        let socket = UdpSocket::bind(if server.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" }).ok()?;
        socket.connect(server).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
    };
    server.to_socket_addrs().into_iter().flatten().filter_map(source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_resolves_to_loopback_is_not_advertised() {
        let (loopback, outer) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([192, 0, 2, 1]));
        let check = |servers: &str, expect| {
            let servers: Vec<_> = servers.split(',').map(|host| format!("{host}:2379")).collect();
            let found = choose_advertised_address(&servers, |server| {
                vec![if server == "h2:2379" { outer } else { loopback }]
            });
            assert_eq!(found.ok(), expect, "{servers:?}");
        };
        check("h1,h2", Some(outer));
        check("localhost,h2", Some(outer));
        check("h1", None);
        check("127.0.0.1,localhost", Some(loopback));
    }
}

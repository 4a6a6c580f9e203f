//! The HTTP client, which is rebuilt when its certificate files are replaced.

use crate::credentials::{EtcdCredentials, SetupError};
use crate::resolver::HostResolver;
use parking_lot::Mutex;
use std::time::{Duration, Instant};
use ureq::Agent;
use ureq::unversioned::transport::DefaultConnector;

/// How often the certificate files are reread. Their contents are compared because a renewal may preserve modification
/// times.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type CertificateFileContents = [Option<Vec<u8>>; 3];

pub(crate) struct ReloadingAgent {
    credentials: EtcdCredentials,
    uses_tls: bool,
    state: Mutex<AgentState>,
}

struct AgentState {
    agent: Agent,
    /// The contents of the certificate files from which the HTTP agent was built.
    file_contents: CertificateFileContents,
    checked_at: Instant,
}

impl ReloadingAgent {
    pub(crate) fn new(access: &EtcdCredentials, uses_tls: bool) -> Result<Self, SetupError> {
        let state = AgentState {
            file_contents: read_certificate_files(access),
            agent: build_agent(access, uses_tls)?,
            checked_at: Instant::now(),
        };
        Ok(Self { credentials: access.clone(), uses_tls, state: Mutex::new(state) })
    }

    /// Returns the HTTP agent, rebuilding it if the certificate files have changed. If the files are inconsistent, as
    /// in the middle of a renewal, the old agent is kept.
    pub(crate) fn current_agent(&self) -> Agent {
        let mut state = self.state.lock();
        if state.checked_at.elapsed() >= CHECK_INTERVAL {
            state.checked_at = Instant::now();
            let contents = read_certificate_files(&self.credentials);
            if contents != state.file_contents
                && let Ok(agent) = build_agent(&self.credentials, self.uses_tls)
            {
                (state.agent, state.file_contents) = (agent, contents);
            }
        }
        state.agent.clone()
    }
}

fn read_certificate_files(access: &EtcdCredentials) -> CertificateFileContents {
    [&access.cacert, &access.cert, &access.key].map(|path| std::fs::read(path.as_ref()?).ok())
}

fn build_agent(access: &EtcdCredentials, is_secure: bool) -> Result<Agent, SetupError> {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    Ok(Agent::with_parts(
        config.tls_config(access.tls_config(is_secure)?).build(),
        DefaultConnector::new(),
        HostResolver,
    ))
}

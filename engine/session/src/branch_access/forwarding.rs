//! The parent's side of a login to a branch or a moment, after the client has authenticated.

use super::destination::{Destination, parse_moment};
use super::past_watch::PastWatch;
use super::private_login::ForwardedLogin;
use super::roles::ParentRoles;
use crate::CancelSecret;
use crate::instance::{Instance, SessionRegistration};
use crate::login::{read_shared_catalogs, role_for_login};
use crate::session::{ConnectionSlot, Session, SessionStart};
use parking_lot::Mutex;
use redoubt_buffer::run_blocking;
use redoubt_catalog::{CatalogView, MANAGE_BRANCHES_ROLE};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, timestamp};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::branches::{BranchAccess, BranchEndpoint, BranchManager};
use redoubt_txn::{Interrupt, Interrupts};
use std::path::PathBuf;
use std::sync::Arc;

/// The OID that stands for all roles among those that may connect.
pub(crate) const PUBLIC: Oid = 0;

/// The parent's record of a client whose session runs on a branch. It keeps the branch running, and receives the
/// client's cancel requests, because the branch's session has the same process ID and secret.
pub struct ForwardedSession {
    registration: SessionRegistration,
    interrupts: Arc<Interrupts>,
    endpoint: BranchEndpoint,
    instance: Arc<Instance>,
    /// Today's privileges, for a session in the past.
    past_watch: Option<Mutex<PastWatch>>,
}

impl ForwardedSession {
    /// Checks that an authenticated client may connect to `destination`, and starts that if necessary. Also returns the
    /// description of the login, for [`Session::start_forwarded`] on the branch.
    ///
    /// # Errors
    /// `3D000` for an unknown or expired branch, `42501` if the role may not connect, or an error of the manager.
    pub fn open(
        instance: &Arc<Instance>,
        start: SessionStart,
        destination: &Destination,
        has_long_secret: bool,
    ) -> PgResult<(Self, Vec<u8>)> {
        let (user, database) = Session::requested_user_and_database(&start);
        let role = read_shared_catalogs(instance, |catalog| role_for_login(catalog, &user, false))?;
        let manager = branch_manager(instance)?;
        let interrupts = Arc::new(Interrupts::default());
        // A branch's clients take none of the parent's connection slots, so they cannot lock out the parent's own.
        let mut registration =
            instance
                .register(true, ConnectionSlot::Console, start.logged_pid, None, |_| interrupts.clone())?;
        if has_long_secret {
            registration.replace_secret(CancelSecret::random_long()?);
        }
        show_in_activity(&registration, &start, role.oid, destination);
        let check = || interrupts.check();
        let (endpoint, roles, moment, past_watch) = match destination {
            Destination::Branch(name) => {
                let endpoint = run_blocking(|| {
                    let check_access = || check_may_connect(instance, role.oid, name, &manager.access(name)?);
                    check_access()?;
                    let endpoint = manager.connect(name, &check)?;
                    // Another branch may have taken the name meanwhile.
                    check_access().map(|()| endpoint)
                });
                (endpoint.map_err(as_login_error)?, Some(ParentRoles::read(instance)?), None, None)
            }
            Destination::Moment(text) => {
                // This comes first, so that nobody else can make the server open a moment.
                let database = PastWatch::check_login(instance, &role, &database)?;
                let point = parse_moment(text, &instance.settings())?;
                let endpoint = run_blocking(|| manager.connect_past(&point, &check))?;
                (
                    endpoint,
                    None,
                    Some(text.clone()),
                    Some(PastWatch::start(instance, &role, database, &check)?),
                )
            }
        };
        let login = ForwardedLogin {
            role: role.oid,
            roles,
            moment,
            past_login: past_watch.as_ref().and_then(PastWatch::login).cloned(),
            cancel_key: (registration.process_id, registration.secret),
            parameters: start.parameters,
            client_address: start.client_address,
            server_address: start.server_address,
            system_user: start.system_user,
            encryption: start.encryption,
        };
        let (instance, past_watch) = (instance.clone(), past_watch.map(Mutex::new));
        Ok((Self { registration, interrupts, endpoint, instance, past_watch }, to_json(&login)?))
    }

    /// Whether the session is in the past, and so needs [`ForwardedSession::check_privileges`].
    pub fn is_in_past(&self) -> bool {
        self.past_watch.is_some()
    }

    /// Returns a description for [`super::update_past_privileges`], if the role's privileges have changed since the
    /// last call. That is cheap if they cannot have.
    ///
    /// # Errors
    /// `42501` if the role may no longer read the past. The session must end after any error.
    pub fn check_privileges(&self) -> PgResult<Option<Vec<u8>>> {
        let Some(watch) = &self.past_watch else { return Ok(None) };
        // A cancel request is meant for the client's statement.
        let check = || if self.is_terminated() { self.interrupts.check() } else { Ok(()) };
        let mut watch = watch.lock();
        watch.refresh(&self.instance, &check)?.map(|login| to_json(&(self.cancel_key(), login))).transpose()
    }

    /// Returns the path of the branch's private socket. It is valid as long as this value lives.
    pub fn socket_path(&self) -> PathBuf {
        self.endpoint.socket_path()
    }

    /// Returns the process ID and the secret that cancel a statement of the branch's session.
    pub fn cancel_key(&self) -> (i32, CancelSecret) {
        (self.registration.process_id, self.registration.secret)
    }

    /// Sets the callback that runs when a cancel request arrives or the connection must end.
    pub fn set_interrupt_waker(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.registration.set_waker(wake);
    }

    /// Returns whether a cancel request has arrived since the last call.
    pub fn take_cancel_request(&self) -> bool {
        let is_raised = self.interrupts.is_raised(Interrupt::Cancel);
        if is_raised {
            self.interrupts.clear(Interrupt::Cancel);
        }
        is_raised
    }

    /// Whether the connection must end, because of `pg_terminate_backend` or a shutdown.
    pub fn is_terminated(&self) -> bool {
        self.registration.handle.is_terminated()
    }
}

/// Returns the instance's branch manager, or fails with `0A000` if it has none.
pub(crate) fn branch_manager(instance: &Instance) -> PgResult<&Arc<dyn BranchManager>> {
    // A branch's manager is only for its queries of the past.
    instance.branch_manager().filter(|_| BranchMode::current().is_none()).ok_or_else(|| {
        match BranchMode::current() {
            Some(_) => PgError::unsupported("managing branches from a branch or from the past")
                .hint("Connect to the parent, without a suffix."),
            None => PgError::unsupported("a branch of this kind of server"),
        }
    })
}

impl Instance {
    /// Returns the OID under which a role, or `public`, is allowed on a branch.
    ///
    /// # Errors
    /// `42704` for an unknown role.
    pub fn find_branch_grantee(&self, name: &str) -> PgResult<Oid> {
        read_shared_catalogs(self, |catalog| find_grantee(catalog, name))
    }
}

/// Does what [`Instance::find_branch_grantee`] does, with a statement's view of the catalogs.
pub(crate) fn find_grantee(catalog: CatalogView<'_>, name: &str) -> PgResult<Oid> {
    match catalog.role_by_name(name)? {
        Some(row) => Ok(row.oid),
        None if name == "public" => Ok(PUBLIC),
        None => Err(PgError::new(code::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))),
    }
}

/// Whether a role may connect to a branch. Having created the branch gives no such right, so that revoking
/// `pg_manage_branches` is enough to shut a role out.
pub(crate) fn may_connect(catalog: CatalogView<'_>, role: Oid, access: &BranchAccess) -> PgResult<bool> {
    for allowed in access.allowed_roles.iter().chain([&MANAGE_BRANCHES_ROLE]) {
        if *allowed == PUBLIC || catalog.has_privileges_of(role, *allowed)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn check_may_connect(instance: &Instance, role: Oid, name: &str, access: &BranchAccess) -> PgResult<()> {
    if read_shared_catalogs(instance, |catalog| may_connect(catalog, role, access))? {
        return Ok(());
    }
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied for branch \"{name}\""))
        .hint("A member of pg_manage_branches can allow a role to connect with redoubt_grant_branch."))
}

fn to_json(description: &impl serde::Serialize) -> PgResult<Vec<u8>> {
    serde_json::to_vec(description).map_err(|error| PgError::internal(error.to_string()))
}

/// Gives an unknown branch the SQLSTATE of an unknown database, which drivers do not retry.
fn as_login_error(error: PgError) -> PgError {
    if error.code() == code::UNDEFINED_OBJECT {
        PgError::new(code::UNDEFINED_DATABASE, error.message())
    } else {
        error
    }
}

fn show_in_activity(
    registration: &SessionRegistration,
    start: &SessionStart,
    role: Oid,
    destination: &Destination,
) {
    let (Destination::Branch(name) | Destination::Moment(name)) = destination;
    let mut row = registration.activity.lock();
    // As a background session, it does not count against the role's CONNECTION LIMIT on the parent.
    (row.is_background, row.is_forwarded) = (true, true);
    (row.user, row.client_address, row.encryption) = (role, start.client_address, start.encryption.clone());
    row.application_name =
        redoubt_catalog::ddl::truncate_name(name).replace(|c: char| !matches!(c, ' '..='~'), "?");
    row.session_start_us = timestamp::now_us();
    row.state_change_us = row.session_start_us;
}

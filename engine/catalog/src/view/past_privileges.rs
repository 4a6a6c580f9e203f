//! Who may read the past (`docs/past.md`). Today's privileges count, and objects are matched by identity.
//!
//! [`CatalogView::check_past_access`] is the rule. For `FOR SYSTEM_TIME AS OF`, it runs on today's catalogs. For a whole
//! session in the past it runs on the moment's, which then answer every question about the session's role from the
//! [`PastPrivileges`] that the parent has sent. That role has no privilege that this module does not give it.

use super::CatalogView;
use super::cluster::DATABASE_OWNER_ROLE;
use crate::RelKind;
use crate::acl::{Acl, AclItem, AclObjectKind, Privileges};
use crate::ddl::NewRole;
use crate::relation::Relation;
use crate::rows::{PgAuthid, PgClass, PgNamespace, PgProc};
use crate::store::scan_rows;
use parking_lot::{Mutex, RwLock};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_version::is_built_in;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const BOOTSTRAP_SUPERUSER: Oid = 10;
/// The attribute number of `ctid`. Like all system columns, it needs the privilege on the whole table.
const SYSTEM_COLUMN: i16 = -1;

/// What the rule needs to know of a relation as it was at a moment.
pub struct PastRelation<'a> {
    /// Its OID.
    pub oid: Oid,
    /// Its name.
    pub name: &'a str,
    /// Its kind.
    pub kind: RelKind,
    /// Its owner.
    pub owner: Oid,
    /// Whether row security was enabled.
    pub has_row_security: bool,
    /// Whether row security also applied to the owner.
    pub forces_row_security: bool,
}

/// What a role may read of a relation today.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TodaysAccess {
    /// The name of the relation's schema, if the role may not use it.
    closed_schema: Option<String>,
    may_select: bool,
    /// The columns by [`identity`], each with whether the role has SELECT on that column itself.
    columns: BTreeMap<String, bool>,
    is_restricted_by_row_security: bool,
}

/// Today's privileges of a role in one database, for its session in the past. They have the same form in all PostgreSQL
/// versions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PastPrivileges {
    role: Oid,
    role_name: String,
    bypasses_row_security: bool,
    connection_limit: i32,
    /// The role and those from which it inherits. The predefined roles are left out, because they reach data past the
    /// privileges on tables. `relations` has the effect of `pg_read_all_data`.
    roles: Vec<Oid>,
    closed_schemas: BTreeSet<Oid>,
    /// The functions that have an ACL, each with whether the role may execute it.
    functions: BTreeMap<Oid, bool>,
    /// The relations that can be read, by [`identity`].
    relations: BTreeMap<String, TodaysAccess>,
}

/// The privileges of one session in the past, which another thread may replace.
#[derive(Debug)]
pub struct SessionPastPrivileges {
    /// Only the session changes these, so that it caches nothing of old privileges under a new generation.
    current: RwLock<Arc<PastPrivileges>>,
    generation: AtomicU64,
    newer: Mutex<Option<PastPrivileges>>,
}

impl SessionPastPrivileges {
    pub(super) fn new(privileges: PastPrivileges) -> Self {
        Self {
            current: RwLock::new(privileges.into()),
            generation: AtomicU64::new(0),
            newer: Mutex::new(None),
        }
    }

    /// Gives the session other privileges from its next statement on, which may be one in a function.
    pub fn replace(&self, privileges: PastPrivileges) {
        *self.newer.lock() = Some(privileges);
    }

    pub(super) fn adopt_newer(&self) {
        if let Some(newer) = self.newer.lock().take() {
            *self.current.write() = newer.into();
            self.generation.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }
}

impl CatalogView<'_> {
    /// Checks that a role, which is not a superuser, may read columns of a relation's past. Each column has its number
    /// and its name of that moment. `today` is `None` if the relation has been dropped.
    ///
    /// # Errors
    /// `42501` if it may not.
    pub fn check_past_access<'c>(
        &self,
        role: Oid,
        past: &PastRelation<'_>,
        columns: impl IntoIterator<Item = (i16, &'c str)>,
        today: Option<&TodaysAccess>,
    ) -> PgResult<()> {
        let (noun, was_owner) = (past.kind.noun_in_denials(), self.has_privileges_of(role, past.owner)?);
        let denied = || denial(format!("permission denied for {noun} {}", past.name));
        let dropped = |what: String| {
            denied().detail(format!(
                "{what} has been dropped. Only the {noun}'s owner at that moment may read it."
            ))
        };
        match today {
            None if was_owner => {}
            None => return Err(dropped(format!("The {noun}"))),
            Some(TodaysAccess { closed_schema: Some(schema), .. }) => {
                return Err(denial(format!("permission denied for schema {schema}")));
            }
            Some(today) => {
                let mut has_columns = today.columns.values().any(|is_granted| *is_granted);
                for (attnum, name) in columns {
                    match today.columns.get(&identity(past.oid, attnum.into(), name)) {
                        Some(is_granted) => has_columns &= is_granted,
                        None if attnum < 0 || is_built_in(past.oid) => has_columns = false,
                        None if was_owner => {}
                        None => return Err(dropped(format!("Column \"{name}\""))),
                    }
                }
                if !today.may_select && !has_columns {
                    return Err(denied());
                }
            }
        }
        if today.is_some_and(|today| today.is_restricted_by_row_security)
            || past.has_row_security
                && self.row_security_restricts(role, past.owner, past.forces_row_security)?
        {
            let message =
                format!("query would be affected by row-level security policy for table \"{}\"", past.name);
            return Err(denial(message)
                .detail("The past of a table is closed to a role that row security restricts now, or restricted then."));
        }
        Ok(())
    }

    /// Returns what a role may read of a relation in these catalogs, or `None` if they do not have it.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn todays_access(&self, role: Oid, relation: Oid) -> PgResult<Option<TodaysAccess>> {
        let Some(relation) = self.relation_by_oid(relation)? else { return Ok(None) };
        let closed_schema = match self.namespace_by_oid(relation.namespace)? {
            Some(schema) if !self.may_use_schema(role, &schema)? => Some(schema.nspname.to_string()),
            _ => None,
        };
        let mut columns = BTreeMap::new();
        for (attnum, name) in live_columns(&relation) {
            let is_granted = self.privileges_on_column(role, &relation, attnum)?.contains(Privileges::SELECT);
            columns.insert(identity(relation.oid, attnum.into(), name), is_granted);
        }
        Ok(Some(TodaysAccess {
            closed_schema,
            may_select: self.privileges_on_relation(role, &relation)?.contains(Privileges::SELECT),
            columns,
            is_restricted_by_row_security: relation.class.relrowsecurity
                && self.row_security_restricts(role, relation.owner, relation.class.relforcerowsecurity)?,
        }))
    }

    /// Collects a role's privileges in this database, for a session in the past. `check` may interrupt that.
    ///
    /// A recording of dependencies gets the existing objects, and not all of the catalogs. Later objects are in no
    /// moment that is open yet.
    ///
    /// # Errors
    /// Fails if `check` does, or if a catalog page cannot be read.
    pub fn collect_past_privileges(
        &self,
        role: &PgAuthid,
        check: &dyn Fn() -> PgResult<()>,
    ) -> PgResult<PastPrivileges> {
        let mut roles = self.role_and_memberships(role.oid, true)?;
        roles.retain(|oid| !is_built_in(*oid) || [BOOTSTRAP_SUPERUSER, DATABASE_OWNER_ROLE].contains(oid));
        let (mut closed_schemas, mut functions, mut relations) =
            (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
        for (_, row) in scan_rows::<PgNamespace>(self.store)? {
            let Some(schema) = self.namespace_by_oid(row.oid)? else { continue };
            closed_schemas.extend((!self.may_use_schema(role.oid, &schema)?).then_some(schema.oid));
        }
        for (_, function) in scan_rows::<PgProc>(self.store)?.iter().filter(|(_, row)| row.proacl.is_some()) {
            let acl = function.proacl.as_ref();
            let held =
                self.privileges_on_object(role.oid, AclObjectKind::Function, function.proowner, acl)?;
            functions.insert(function.oid, held.contains(Privileges::EXECUTE));
        }
        for (_, class) in scan_rows::<PgClass>(self.store)?.iter().filter(|(_, class)| can_be_read(class)) {
            check()?;
            let access = self.todays_access(role.oid, class.oid)?;
            relations
                .extend(access.map(|access| (identity(class.oid, class.oid.into(), &class.relname), access)));
        }
        Ok(PastPrivileges {
            role: role.oid,
            role_name: role.rolname.to_string(),
            bypasses_row_security: role.rolbypassrls,
            connection_limit: role.rolconnlimit,
            roles,
            closed_schemas,
            functions,
            relations,
        })
    }

    /// Returns today's privileges of the session's role, if this is a session in the past that is limited to them.
    #[inline]
    pub fn past_privileges(&self) -> Option<Arc<PastPrivileges>> {
        self.session.past_privileges.as_ref().map(|privileges| privileges.current.read().clone())
    }

    /// Like [`CatalogView::past_privileges`], if `role` is the session's.
    #[inline]
    pub fn past_privileges_of(&self, role: Oid) -> Option<Arc<PastPrivileges>> {
        self.past_privileges().filter(|privileges| privileges.role == role)
    }

    fn may_use_schema(&self, role: Oid, schema: &PgNamespace) -> PgResult<bool> {
        let held =
            self.privileges_on_object(role, AclObjectKind::Schema, schema.nspowner, schema.nspacl.as_ref())?;
        Ok(held.contains(Privileges::USAGE))
    }
}

impl PastPrivileges {
    /// Returns the role's OID.
    pub fn role(&self) -> Oid {
        self.role
    }

    /// Returns the role's row in a moment, which `then` is the stored row of. It keeps the name that the moment's
    /// catalogs show, and has none of their attributes.
    pub fn role_row(&self, then: Option<&PgAuthid>) -> Arc<PgAuthid> {
        let name = then.map_or_else(|| self.role_name.as_str().into(), |row| row.rolname.clone());
        Arc::new(PgAuthid {
            oid: self.role,
            rolbypassrls: self.bypasses_row_security,
            rolconnlimit: self.connection_limit,
            ..NewRole::new(name).row
        })
    }

    /// Turns these into the privileges in a database that has been dropped with all its objects. Returns whether the
    /// role has the privileges of `former_owner`, without which it may not connect there.
    pub fn move_to_dropped_database(&mut self, former_owner: Oid) -> bool {
        self.closed_schemas.clear();
        self.functions.retain(|oid, _| is_built_in(*oid));
        self.relations.retain(|identity, _| identity.parse::<Oid>().is_err());
        self.roles.push(DATABASE_OWNER_ROLE);
        self.roles.contains(&former_owner)
    }

    /// Checks that the role may read columns of one of the moment's relations. 0 is the whole row.
    ///
    /// # Errors
    /// `42501` if it may not.
    pub fn check_may_read(
        &self,
        moment: &CatalogView<'_>,
        relation: &Relation,
        columns: &[i16],
    ) -> PgResult<()> {
        if !can_be_read(&relation.class) {
            return Err(denial(format!("permission denied for relation {}", relation.name))
                .detail("In the past, only superusers may read a relation of this kind."));
        }
        let past = PastRelation {
            oid: relation.oid,
            name: &relation.name,
            kind: relation.kind,
            owner: relation.owner,
            has_row_security: relation.class.relrowsecurity,
            forces_row_security: relation.class.relforcerowsecurity,
        };
        let named =
            live_columns(relation).filter(|(attnum, _)| columns.contains(&0) || columns.contains(attnum));
        let system = columns.iter().filter(|attnum| **attnum < 0).map(|attnum| (*attnum, ""));
        let today = self.relations.get(&identity(relation.oid, relation.oid.into(), &relation.name));
        moment.check_past_access(self.role, &past, named.chain(system), today)
    }

    /// Returns the privileges on one column of a relation, or on all of it: SELECT or nothing.
    pub(super) fn on_relation(
        &self,
        moment: &CatalogView<'_>,
        relation: &Relation,
        column: Option<i16>,
    ) -> PgResult<Privileges> {
        let columns = column.as_ref().map_or(&[0, SYSTEM_COLUMN][..], std::slice::from_ref);
        match self.check_may_read(moment, relation, columns) {
            Ok(()) => Ok(Privileges::SELECT),
            Err(error) if error.code() == code::INSUFFICIENT_PRIVILEGE => Ok(Privileges::NONE),
            Err(error) => Err(error),
        }
    }

    /// Returns the privileges on any other object. These four kinds hold no data, and the role has what PUBLIC has. The
    /// ACLs of schemas and functions are those of [`Self::schema_row`] and [`Self::function_acl`].
    pub(super) fn on_object(kind: AclObjectKind, acl: Option<&Acl>) -> Privileges {
        use AclObjectKind::{Function, Language, Schema, Type};
        match kind {
            Schema | Function | Language | Type => public_privileges(kind, acl),
            _ => Privileges::NONE,
        }
    }

    pub(super) fn roles(&self) -> &[Oid] {
        &self.roles
    }

    /// Returns a schema's row with an ACL that says whether the role may use it today. A dropped schema is open, since
    /// each relation in it is checked.
    pub(super) fn schema_row(&self, then: &PgNamespace) -> Arc<PgNamespace> {
        let privileges =
            if self.closed_schemas.contains(&then.oid) { Privileges::NONE } else { Privileges::USAGE };
        let item =
            AclItem { grantee: 0, grantor: then.nspowner, privileges, grant_options: Privileges::NONE };
        Arc::new(PgNamespace { nspacl: Some(Acl([item].into())), ..then.clone() })
    }

    /// Returns the default ACL if the role may execute a function, and otherwise an empty one.
    pub(super) fn function_acl(&self, then: &PgProc) -> Option<Acl> {
        let was_public = !public_privileges(AclObjectKind::Function, then.proacl.as_ref()).is_empty();
        let is_granted = self.functions.get(&then.oid).copied();
        // Functions like those of `amcheck` read any table's pages, and have no other check than EXECUTE.
        let may_read_pages = !was_public && then.is_native() && !then.properties().is_immutable();
        let may_execute = is_granted.unwrap_or(was_public || self.roles.contains(&then.proowner));
        (may_read_pages || !may_execute).then(Acl::default)
    }
}

/// Returns what identifies a relation, or a column of it, over time: its number. Those of the system catalogs are
/// identified by name, because a major upgrade renumbers them and nobody renames them.
fn identity(relation: Oid, number: i64, name: &str) -> String {
    if is_built_in(relation) { name.into() } else { number.to_string() }
}

fn can_be_read(class: &PgClass) -> bool {
    use RelKind::{ForeignTable, MatView, PartitionedTable, Sequence, Table, View};
    matches!(class.relkind, Table | PartitionedTable | MatView | View | Sequence | ForeignTable)
        && !class.relpersistence.is_temporary()
}

fn live_columns(relation: &Relation) -> impl Iterator<Item = (i16, &str)> {
    (1..)
        .zip(relation.desc.attrs.iter())
        .filter(|(_, column)| !column.dropped)
        .map(|(attnum, column)| (attnum, &*column.name))
}

fn public_privileges(kind: AclObjectKind, acl: Option<&Acl>) -> Privileges {
    acl.map_or(kind.default_public_privileges(), |acl| acl.effective_privileges(|_| false))
}

fn denial(message: String) -> PgError {
    PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
}

//! Checks whether the current role may run a plan: relation privileges, as in PostgreSQL's ExecCheckRTEPerms
//! (src/backend/executor/execMain.c), and EXECUTE on functions that not every role may call.
//!
//! A plan lists the privileges that it needs ([`RequiredPrivileges`]). Inside a view, the view owner's privileges are
//! checked instead of the user's. The result depends only on the catalogs and the role, so a cached plan is checked
//! once for each combination.

use crate::run::PlannedStatement;
use crate::scope::{PG_CATALOG, StatementScope};
use crate::settings::{Flag, Parameter};
use crate::transaction::Transaction;
use redoubt_analyze::query::{CommandType, Expr, Query};
use redoubt_analyze::visit;
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::rows::PgLanguage;
use redoubt_catalog::{CatalogView, RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::metadata::IndexInfo;
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::node::{NodeKind, Plan, RequiredPrivileges};
use redoubt_version::{Behavior, is_built_in};

/// The privileges that may also be granted on individual columns.
const COLUMN_PRIVILEGES: Privileges = Privileges::SELECT.union(Privileges::INSERT).union(Privileges::UPDATE);
const WRITE_PRIVILEGES: Privileges = Privileges::INSERT.union(Privileges::UPDATE).union(Privileges::DELETE);

impl Transaction<'_> {
    /// Checks that the current role has all the privileges that a plan needs.
    ///
    /// # Errors
    /// `42501` if it does not.
    pub fn check_privileges(self, scope: &StatementScope<'_>, planned: &PlannedStatement) -> PgResult<()> {
        self.check_relation_privileges(scope, &planned.plan)?;
        scope.check_may_call(&planned.functions_needing_acl_check)
    }

    /// Checks that the current role has the privileges that a plan needs on its relations.
    ///
    /// # Errors
    /// `42501` if it does not.
    pub fn check_relation_privileges(self, scope: &StatementScope<'_>, plan: &Plan) -> PgResult<()> {
        let catalog = scope.catalog();
        for permission in &plan.permissions {
            if let Some(table) = crate::past::past_table_of(plan, permission) {
                scope.check_past_privileges(table, &permission.selected_columns)?;
                continue;
            }
            let wanted = Privileges(permission.perms.0);
            let changes = !wanted.intersection(WRITE_PRIVILEGES).is_empty();
            let role = scope.role_to_check(permission);
            let superuser = catalog.is_superuser(role)?;
            // Only superusers need this check; other roles lack the privilege anyway.
            if changes
                && superuser
                && is_built_in(permission.relid)
                && let Some(relation) = scope.catalog().relation_by_oid(permission.relid)?
                && relation.namespace == PG_CATALOG
                && relation.kind != RelKind::View
                && !crate::catalog_edits::is_catalog_edit_allowed(&relation, permission)
            {
                return Err(permission_denied_error(format!(
                    "permission denied: \"{}\" is a system catalog",
                    relation.name
                )));
            }
            if superuser {
                continue;
            }
            check_permission(&catalog, role, permission)?;
        }
        plan.rule_plans().iter().try_for_each(|other| self.check_relation_privileges(scope, other))?;
        plan.nodes.iter().try_for_each(|node| match &node.kind {
            NodeKind::ModifyTable(modify) if modify.operation != CommandType::Delete => {
                scope.check_new_row_functions(modify).and_then(|()| scope.check_replica_identities(modify))
            }
            NodeKind::ModifyTable(modify) => scope.check_replica_identities(modify),
            _ => Ok(()),
        })
    }

    /// Whether the current role may read these columns of a table, or all columns if `columns` is empty.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn may_read_columns(self, scope: &StatementScope<'_>, relid: Oid, columns: &[i16]) -> PgResult<bool> {
        let (catalog, role) = (scope.catalog(), self.session_info.user_oid());
        if self.session_info.is_superuser() {
            return Ok(true);
        }
        let Some(relation) = catalog.relation_by_oid(relid)? else { return Ok(false) };
        if redoubt_analyze::policies_apply_to(&catalog, role, &relation)? {
            return Ok(false);
        }
        if catalog.privileges_on_relation(role, &relation)?.contains(Privileges::SELECT) {
            return Ok(true);
        }
        // For an expression, the columns that it uses are unknown.
        let named = !columns.is_empty() && !columns.contains(&0);
        Ok(named && has_column_privilege(&catalog, role, &relation, Privileges::SELECT, columns)?)
    }

    /// Checks that the current role may create a foreign key that references these columns of a table.
    ///
    /// # Errors
    /// `42501` if it may not.
    pub fn check_may_reference(
        self,
        scope: &StatementScope<'_>,
        table: &Relation,
        columns: &[i16],
    ) -> PgResult<()> {
        let (catalog, role) = (scope.catalog(), self.session_info.user_oid());
        if self.session_info.is_superuser()
            || catalog.privileges_on_relation(role, table)?.contains(Privileges::REFERENCES)
            || has_column_privilege(&catalog, role, table, Privileges::REFERENCES, columns)?
        {
            return Ok(());
        }
        Err(permission_denied_error(format!("permission denied for table {}", table.name)))
    }

    /// Builds a plan that will not be run now, which is allowed in a READ ONLY transaction. Routines called during
    /// planning are still checked as usual.
    pub fn plan_without_running<T>(self, plan: impl FnOnce() -> T) -> T {
        let _mode = self.state.modes.plan_only_call_depth.enter(Some(self.state.modes.call_depth.get()));
        plan()
    }

    /// Rejects a plan that writes in a read-only transaction.
    ///
    /// # Errors
    /// `25006` if the plan is rejected.
    pub fn check_read_only(self, plan: &Plan) -> PgResult<()> {
        if plan.read_only
            || self.state.modes.plan_only_call_depth.get() == Some(self.state.modes.call_depth.get())
            || !(self.settings.bool(Parameter::TransactionReadOnly) || self.txn().must_stay_read_only())
        {
            return Ok(());
        }
        if writes_only_temp_tables(&StatementScope::current(self)?, plan)? {
            return Ok(());
        }
        let message = format!("cannot execute {} in a read-only transaction", plan.statement_name());
        Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message))
    }

    /// Whether the current role has a privilege on the session's database.
    pub fn has_database_privilege(self, scope: &StatementScope<'_>, privilege: Privileges) -> PgResult<bool> {
        if self.session_info.is_superuser() {
            return Ok(true);
        }
        let catalog = scope.catalog();
        let Some(row) = catalog.database_by_oid(self.session_info.database)? else { return Ok(true) };
        let held = catalog.privileges_on_object(
            self.session_info.user_oid(),
            AclObjectKind::Database,
            row.datdba,
            row.datacl.as_ref(),
        )?;
        Ok(held.contains(privilege))
    }
}

impl StatementScope<'_> {
    /// Checks that the current role may execute these functions.
    ///
    /// # Errors
    /// `42501` if it may not.
    pub fn check_may_call(&self, functions: &[Oid]) -> PgResult<()> {
        if self.session_info().is_superuser() {
            return Ok(());
        }
        functions
            .iter()
            .try_for_each(|oid| check_execute(&self.catalog(), self.session_info().user_oid(), *oid))
    }

    /// Like [`StatementScope::check_may_call`], for the functions in expressions that are not part of a query.
    pub fn check_may_evaluate<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> PgResult<()> {
        if self.session_info().is_superuser() {
            Ok(())
        } else {
            self.check_may_call(&called_functions(exprs))
        }
    }

    /// Checks EXECUTE on the functions that a table evaluates for new rows: in CHECK constraints, generated columns and
    /// index entries.
    fn check_new_row_functions(&self, node: &ModifyTable) -> PgResult<()> {
        let rules = &node.write_info;
        self.check_may_evaluate(rules.check_constraints.iter().map(|(_, expr)| expr))?;
        let computed = rules.generated_columns.iter().filter(|(attno, _)| {
            let column = &rules.desc.attrs[*attno as usize - 1];
            !column.is_virtual() || column.not_null
        });
        self.check_may_evaluate(computed.map(|(_, expr)| expr))?;
        self.check_may_evaluate(rules.indexes.iter().flat_map(|index| index_expressions(index)))?;
        self.check_may_evaluate(&rules.partition_constraint)?;
        let tables = node.target_tree.iter().flat_map(|tree| &tree.tables).map(|table| &table.modify_node);
        let leaves = node.routing.iter().flat_map(|routing| &routing.leaves).map(|leaf| &leaf.node);
        tables.chain(leaves).try_for_each(|node| self.check_new_row_functions(node))
    }

    /// Checks that the current role has USAGE on these types, which it needs to create objects that depend on them. For
    /// an array, the element type is checked.
    ///
    /// # Errors
    /// `42501` if it does not.
    pub fn check_type_usage(&self, types: impl IntoIterator<Item = Oid>) -> PgResult<()> {
        let (catalog, facts) = (self.catalog(), self.session_info());
        if facts.is_superuser() {
            return Ok(());
        }
        for oid in types {
            let Some(found) = catalog.type_by_oid(catalog.array_element(oid)?.unwrap_or(oid))? else {
                continue;
            };
            let row = &catalog
                .require_type(catalog.owning_range_type(found.row.oid)?.unwrap_or(found.row.oid))?
                .row;
            let held = catalog.privileges_on_object(
                facts.user_oid(),
                AclObjectKind::Type,
                row.typowner,
                row.typacl.as_ref(),
            )?;
            if !held.contains(Privileges::USAGE) {
                return Err(permission_denied_error(format!(
                    "permission denied for type {}",
                    catalog.format_type(found.row.oid, None, &self.search_path)?
                )));
            }
        }
        Ok(())
    }

    /// Checks USAGE on the types that a new definition depends on, in PostgreSQL versions that require it.
    ///
    /// # Errors
    /// `42501` if the role lacks the privilege.
    pub fn check_referenced_types(&self, references: &[ObjectAddress]) -> PgResult<()> {
        if !Behavior::ReferencedTypesNeedUsage.is_enabled()
            || self.tx.state.modes.is_recreating_definition.get()
        {
            return Ok(());
        }
        let types = references.iter().filter(|one| one.class == class::TYPE && !is_built_in(one.object));
        self.check_type_usage(types.map(|one| one.object))
    }

    /// Checks USAGE on the types in an expression, unless it is a copy of a stored expression, such as the copy that a
    /// new partition gets from its parent.
    ///
    /// # Errors
    /// `42501` if the role lacks the privilege.
    pub fn check_expression_type_usage(&self, raw: &redoubt_sql::tree::Expr, expr: &Expr) -> PgResult<()> {
        if matches!(raw, redoubt_sql::tree::Expr::Stored(_)) {
            return Ok(());
        }
        self.check_referenced_types(&redoubt_analyze::policy_references(expr, 0))
    }

    /// Checks that the current role may write code in a language. Untrusted languages are restricted to superusers.
    ///
    /// # Errors
    /// `42501` if it may not.
    pub fn check_language_usage(&self, language: &PgLanguage) -> PgResult<()> {
        let (role, acl) = (self.session_info().user_oid(), language.lanacl.as_ref());
        let held =
            self.catalog().privileges_on_object(role, AclObjectKind::Language, language.lanowner, acl)?;
        if self.session_info().is_superuser() || language.lanpltrusted && held.contains(Privileges::USAGE) {
            return Ok(());
        }
        Err(permission_denied_error(format!("permission denied for language {}", language.lanname)))
    }

    /// Returns the role that must have these privileges.
    fn role_to_check(&self, permission: &RequiredPrivileges) -> Oid {
        match permission.check_as_user {
            role if role != 0 && !self.tx.catalog.has_past_privileges() => role,
            _ => self.session_info().user_oid(),
        }
    }

    /// Whether a plan that needs these privileges would pass their check.
    pub(crate) fn has_required_privileges(&self, permission: &RequiredPrivileges) -> PgResult<bool> {
        match check_permission(&self.catalog(), self.role_to_check(permission), permission) {
            Err(error) if error.code() == code::INSUFFICIENT_PRIVILEGE => Ok(false),
            checked => checked.map(|()| true),
        }
    }
}

fn check_permission(catalog: &CatalogView<'_>, role: Oid, permission: &RequiredPrivileges) -> PgResult<()> {
    let wanted = Privileges(permission.perms.0);
    if wanted.is_empty() {
        return Ok(());
    }
    let Some(relation) = catalog.relation_by_oid(permission.relid)? else { return Ok(()) };
    let missing = wanted.minus(catalog.privileges_on_relation(role, &relation)?);
    if missing.is_empty() {
        return Ok(());
    }
    let mut allowed = missing.minus(COLUMN_PRIVILEGES).is_empty();
    for (privilege, columns) in [
        (Privileges::SELECT, &permission.selected_columns),
        (Privileges::INSERT, &permission.modified_columns),
        (
            Privileges::UPDATE,
            if wanted.contains(Privileges::INSERT) {
                &permission.extra_updated_columns
            } else {
                &permission.modified_columns
            },
        ),
    ] {
        if allowed && missing.contains(privilege) {
            allowed = has_column_privilege(catalog, role, &relation, privilege, columns)?;
        }
    }
    if allowed {
        return Ok(());
    }
    let word = relation.kind.noun_in_denials();
    Err(permission_denied_error(format!("permission denied for {word} {}", relation.name)))
}

/// Whether the role has a privilege on each of the columns, or on at least one column if `columns` is empty.
fn has_column_privilege(
    catalog: &CatalogView<'_>,
    role: Oid,
    relation: &Relation,
    privilege: Privileges,
    columns: &[i16],
) -> PgResult<bool> {
    let holds = |attnum| Ok(catalog.privileges_on_column(role, relation, attnum)?.contains(privilege));
    let live = || relation.attributes.iter().filter(|row| !row.attisdropped).map(|row| row.attnum);
    if columns.is_empty() {
        for attnum in live() {
            if holds(attnum)? {
                return Ok(true);
            }
        }
        return Ok(false);
    }
    for attnum in columns {
        let granted = match attnum {
            // A whole-row reference needs the privilege on every column.
            0 => live().map(holds).collect::<PgResult<Vec<bool>>>()?.into_iter().all(|held| held),
            attnum => holds(*attnum)?,
        };
        if !granted {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Checks that a role may execute a function.
///
/// # Errors
/// `42501` if it may not.
pub fn check_execute(catalog: &CatalogView<'_>, role: Oid, function: Oid) -> PgResult<()> {
    let Some(row) = catalog.proc_by_oid(function)? else { return Ok(()) };
    let held = catalog.privileges_on_object(
        role,
        AclObjectKind::Function,
        row.proowner,
        catalog.function_acl(&row)?.as_deref(),
    )?;
    if held.contains(Privileges::EXECUTE) {
        return Ok(());
    }
    let word = match row.prokind {
        'p' => "procedure",
        'a' => "aggregate",
        _ => "function",
    };
    Err(permission_denied_error(format!("permission denied for {word} {}", row.proname)))
}

/// Returns the functions in a query that have a non-default ACL. By default, every role may execute a function.
pub fn functions_with_custom_acl(catalog: &CatalogView<'_>, query: &Query) -> PgResult<Vec<Oid>> {
    let mut called = Vec::new();
    visit::visit_query(query, 0, &mut |node, _| {
        called.extend(directly_called_functions(node));
        true
    });
    filter_restricted_functions(catalog, called)
}

pub(crate) fn filter_restricted_functions(
    catalog: &CatalogView<'_>,
    mut called: Vec<Oid>,
) -> PgResult<Vec<Oid>> {
    called.sort_unstable();
    called.dedup();
    let mut guarded = Vec::new();
    for function in called {
        if let Some(row) = catalog.proc_by_oid(function)?
            && catalog.function_acl(&row)?.is_some()
        {
            guarded.push(function);
        }
    }
    Ok(guarded)
}

/// The functions that expressions call.
pub(crate) fn called_functions<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<Oid> {
    let mut called = Vec::new();
    for expr in exprs {
        visit::visit(expr, 0, &mut |node, _| {
            called.extend(directly_called_functions(node));
            true
        });
    }
    called
}

/// Returns the expressions that an index evaluates for a row: its key expressions and its predicate.
pub fn index_expressions(index: &IndexInfo) -> impl Iterator<Item = &Expr> {
    index.columns.iter().filter_map(|column| column.expr.as_ref()).chain(&index.predicate)
}

fn directly_called_functions(node: &Expr) -> impl Iterator<Item = Oid> {
    let aggregate = match node {
        Expr::Aggregate(aggregate) => Some(aggregate.proc_oid),
        Expr::WindowFunc(function) => Some(function.proc_oid),
        _ => None,
    };
    visit::calls_made_by_node(node).map(|call| call.proc_oid).chain(aggregate)
}

fn permission_denied_error(message: String) -> PgError {
    PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
}

impl StatementScope<'_> {
    /// Whether the current role may read a parameter. Some reveal details of the host (PostgreSQL's
    /// `GUC_SUPERUSER_ONLY`).
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn may_read_parameter(&self, parameter: Parameter) -> PgResult<bool> {
        /// `pg_authid.oid` of `pg_read_all_settings`.
        const PG_READ_ALL_SETTINGS: Oid = 3374;
        let facts = self.session_info();
        Ok(!parameter.has_flag(Flag::SuperuserOnly)
            || facts.is_superuser()
            || self.catalog().has_privileges_of(facts.user_oid(), PG_READ_ALL_SETTINGS)?)
    }

    /// Checks that the current role may read the named parameter. See [`StatementScope::may_read_parameter`].
    ///
    /// # Errors
    /// `42501` if the role may not read the parameter.
    pub fn check_may_read_parameter(&self, name: &str) -> PgResult<()> {
        let Some(parameter) = Parameter::by_name(name) else { return Ok(()) };
        if self.may_read_parameter(parameter)? {
            return Ok(());
        }
        let name = parameter.definition().name;
        let message =
            format!("must be superuser or have privileges of pg_read_all_settings to examine \"{name}\"");
        Err(versioned_permission_error(
            message,
            &format!("examine \"{name}\""),
            "privileges of the \"pg_read_all_settings\" role may examine this parameter",
        ))
    }
}

fn writes_only_temp_tables(scope: &StatementScope<'_>, plan: &Plan) -> PgResult<bool> {
    let mut changed = plan
        .permissions
        .iter()
        .filter(|used| !Privileges(used.perms.0).intersection(WRITE_PRIVILEGES).is_empty())
        .peekable();
    let is_plain = changed.peek().is_some() && plan.rule_plans().is_empty();
    changed.try_fold(is_plain, |all, used| Ok(all && scope.relation(used.relid)?.persistence.is_temporary()))
}

impl Transaction<'_> {
    /// Calls `run` to recreate a stored definition. While it runs, the role needs no USAGE on the definition's types
    /// and no CREATE on its tablespace.
    pub fn run_without_usage_and_create_checks<T>(self, run: impl FnOnce() -> T) -> T {
        let _mode = self.state.modes.is_recreating_definition.enter(true);
        run()
    }

    /// Whether the current role is a superuser or has the privileges of `rds_superuser`.
    pub fn is_rds_administrator(self) -> PgResult<bool> {
        if self.session_info.is_superuser() {
            return Ok(true);
        }
        self.ensure_transaction()?;
        StatementScope::with_latest_snapshot(self)?
            .catalog()
            .is_rds_administrator(self.session_info.user_oid())
    }

    /// Whether the current role is treated as a superuser when setting this parameter.
    pub fn is_superuser_for_parameter(self, name: &str) -> PgResult<bool> {
        let needs_privilege = Parameter::by_name(name)
            .is_some_and(|parameter| parameter.definition().context == crate::settings::Context::Superuser);
        if self.session_info.is_superuser() || !needs_privilege {
            return Ok(self.session_info.is_superuser());
        }
        self.ensure_transaction()?;
        let scope = StatementScope::with_latest_snapshot(self)?;
        may_set_superuser_parameter(scope.catalog(), self.session_info.user_oid(), name)
    }

    /// Whether the current role is a superuser or has been granted a privilege on a parameter.
    pub fn has_parameter_privilege(self, name: &str, privilege: Privileges) -> PgResult<bool> {
        if self.session_info.is_superuser() {
            return Ok(true);
        }
        self.ensure_transaction()?;
        let scope = StatementScope::with_latest_snapshot(self)?;
        scope.catalog().is_granted_on_parameter(self.session_info.user_oid(), name, privilege)
    }
}

/// Whether a role that is not a superuser may set a parameter that is otherwise reserved for superusers.
pub fn may_set_superuser_parameter(
    catalog: redoubt_catalog::CatalogView<'_>,
    role: Oid,
    name: &str,
) -> PgResult<bool> {
    Ok(catalog.is_granted_on_parameter(role, name, Privileges::SET)?
        || crate::settings::may_rds_superuser_set(name) && catalog.is_rds_administrator(role)?)
}

/// Builds a permission error, with PostgreSQL 15's message `old` or with the later wording, which says what was denied
/// and who may do it.
pub fn versioned_permission_error(old: impl Into<String>, action: &str, who_may: &str) -> PgError {
    Behavior::DenialsSayWhoMay.select_if_enabled(
        action_denied_error(action, who_may),
        PgError::new(code::INSUFFICIENT_PRIVILEGE, old),
    )
}

/// Builds the error "permission denied to ...", with the detail "Only roles with ...".
pub fn action_denied_error(action: &str, who_may: &str) -> PgError {
    PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied to {action}"))
        .detail(format!("Only roles with {who_may}."))
}

//! Installs and updates extensions, installing the extensions that they require first.

use super::control::{ControlParameters, check_version};
use super::package::{ExtensionPackage, ExtensionSource};
use super::script::{RunUtilityFn, Script};
use super::{
    create_and_bind_definitions, extension_address, find_installed_extension, find_owned_extension,
    install_declared_objects, require_permanent_schema,
};
use crate::ddl::databases::schema::check_may_create_in_database;
use crate::ddl::roles::role::BOOTSTRAP_SUPERUSER;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectDependencies, class};
use redoubt_catalog::index_oids::{EXTENSION_OID, NAMESPACE_OID};
use redoubt_catalog::rows::{PgExtension, PgNamespace};
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::InstallTarget;
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// The state of one CREATE EXTENSION or ALTER EXTENSION UPDATE.
#[derive(Clone, Copy)]
pub(super) struct Installation<'a> {
    pub tx: Transaction<'a>,
    pub run_utility: RunUtilityFn<'a>,
    /// The schema specified in the statement.
    pub schema: Option<&'a str>,
    pub cascade: bool,
    /// The chain of extensions being created, each required by the previous one. Empty in ALTER EXTENSION UPDATE.
    pub extensions_being_created: &'a [&'a str],
}

impl Installation<'_> {
    pub(super) fn create(self, name: &str, version: Option<&str>) -> PgResult<()> {
        let creating = [self.extensions_being_created, &[name]].concat();
        Installation { extensions_being_created: &creating, ..self }
            .install(&ExtensionPackage::find(self.tx, name)?, version)
    }

    fn install(self, package: &ExtensionPackage, version: Option<&str>) -> PgResult<()> {
        let version = target_version(package, version)?;
        let path =
            package.versions.install_path(version).ok_or_else(|| package.no_path_error(None, version))?;
        let control = package.control_for_version(path[0])?;
        let schema = self.target_schema(package, &control)?;
        let required = self.resolve_required_extensions(&control)?;
        let objects_owner = self.resolve_script_role(package, &control, "create")?;
        // The scheduler reads pg_cron's tables as a superuser, so no other role may be able to drop and replace them.
        let owner = if package.name == "pg_cron" { objects_owner } else { self.tx.session_info.user_oid() };
        let scope = StatementScope::current(self.tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        if !control.trusted && self.may_install_as_administrator(package, &control)? {
            prevent_schema_replacement(ddl, schema)?;
        }
        if let ExtensionSource::Declared(extension) = package.source {
            install_declared_objects(
                &scope,
                extension,
                package.resolve_version_alias(version),
                InstallTarget { schema, owner, objects_owner },
            )?;
            let installed = find_owned_extension(&scope, &package.name)?;
            set_version(ddl, &installed, version)?;
            if extension.post_install_script().is_empty() {
                return record_required_extensions(ddl, &installed, &required);
            }
            drop(scope);
            return self.run_script(package, installed.oid, None, version);
        }
        let initial = Ddl::preinstalled_extension_oid(&package.name)
            .filter(|_| !matches!(package.source, ExtensionSource::Directory(_)));
        let row = PgExtension {
            oid: initial.map_or_else(|| ddl.allocate_oid(), Ok)?,
            extname: package.name.as_str().into(),
            extowner: owner,
            extnamespace: schema,
            extrelocatable: control.relocatable,
            extversion: path[0].into(),
            extconfig: None,
            extcondition: None,
        };
        ddl.create_object(
            &row,
            row.oid,
            &ObjectDependencies { namespace: schema, owner, ..ObjectDependencies::default() },
        )?;
        match initial {
            Some(oid) => ddl.restore_initial_members(oid)?,
            None => ddl.set_comment(extension_address(&row), control.comment.as_deref())?,
        }
        drop(scope);
        self.run_script(package, row.oid, None, path[0])?;
        path.windows(2).try_for_each(|step| self.run_script(package, row.oid, Some(step[0]), step[1]))
    }

    pub(super) fn update(self, extension: &PgExtension, version: Option<&str>) -> PgResult<()> {
        let (package, from) = (&ExtensionPackage::find(self.tx, &extension.extname)?, &*extension.extversion);
        let to = target_version(package, version)?;
        let before =
            PgExtension { extversion: package.resolve_version_alias(from).into(), ..extension.clone() };
        if to == from {
            let scope = StatementScope::current(self.tx)?;
            if let ExtensionSource::Declared(built) = package.source
                && built.add_missing_members(Ddl::new(scope.store(), &scope.search_path), &before)?
            {
                return Ok(());
            }
            let message = format!("version \"{to}\" of extension \"{}\" is already installed", package.name);
            self.tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
            return Ok(());
        }
        let path = package
            .versions
            .update_paths_from(from)
            .remove(to)
            .ok_or_else(|| package.no_path_error(Some(from), to))?;
        if let ExtensionSource::Declared(built) = package.source {
            let owner = self.resolve_script_role(package, &package.control, "update")?;
            return create_and_bind_definitions(&StatementScope::current(self.tx)?, |ddl| {
                if *before.extversion != *package.resolve_version_alias(to) {
                    built.update_to_version(ddl, &before, package.resolve_version_alias(to), owner)?;
                }
                set_version(ddl, extension, to)
            });
        }
        path.windows(2).try_for_each(|step| self.run_script(package, extension.oid, Some(step[0]), step[1]))
    }

    /// Runs one installation or update script, using the control parameters of its target version.
    fn run_script(self, package: &ExtensionPackage, oid: Oid, from: Option<&str>, to: &str) -> PgResult<()> {
        let (tx, control) = (self.tx, package.control_for_version(to)?);
        let required = self.resolve_required_extensions(&control)?;
        let user =
            self.resolve_script_role(package, &control, if from.is_some() { "update" } else { "create" })?;
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.update_by_oid::<PgExtension>(EXTENSION_OID, oid, |row| {
            (row.extversion, row.extrelocatable) = (to.into(), control.relocatable);
        })?;
        let extension = ddl.catalog_view().row_by_oid::<PgExtension>(oid)?;
        record_required_extensions(ddl, &extension, &required)?;
        if from.is_some_and(|from| package.resolve_version_alias(from) == package.resolve_version_alias(to)) {
            return Ok(());
        }
        let file = package.script_name(from, to);
        let text = package.read_script(&file, &control)?;
        let script = Script::new(&scope, (file, text), &extension, &required)?;
        if user == tx.session_info.user_oid() {
            // Without USAGE, the search path would skip the schema and the objects would be created as temporary.
            scope.check_schema_usage(extension.extnamespace)?;
        }
        drop(scope);
        let run = || script.run(tx, self.run_utility);
        if user == tx.session_info.user_oid() { run() } else { tx.run_as_owner(user, run) }
    }

    fn target_schema(self, package: &ExtensionPackage, control: &ControlParameters) -> PgResult<Oid> {
        let scope = StatementScope::current(self.tx)?;
        let named = self.schema.map(|name| scope.require_schema_by_name(name)).transpose()?;
        let Some(fixed) = &control.schema else {
            return require_permanent_schema(
                &scope,
                if named.is_some() { named } else { scope.creation_namespace()? },
            );
        };
        if self.schema.is_some_and(|name| name != fixed) && !self.cascade {
            let message = format!("extension \"{}\" must be installed in schema \"{fixed}\"", package.name);
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if let Some(found) = scope.catalog().namespace_by_name(fixed)? {
            return require_permanent_schema(&scope, Some(found.oid));
        }
        check_may_create_in_database(&scope)?;
        Ddl::new(scope.store(), &scope.search_path).create_schema(
            fixed,
            self.tx.session_info.user_oid(),
            false,
        )
    }

    fn resolve_required_extensions(self, control: &ControlParameters) -> PgResult<Vec<PgExtension>> {
        control.requires.iter().map(|name| self.require_extension(name)).collect()
    }

    fn require_extension(self, name: &str) -> PgResult<PgExtension> {
        if let Some(found) = find_installed_extension(&StatementScope::current(self.tx)?, name)? {
            return Ok(found);
        }
        let missing =
            PgError::new(code::UNDEFINED_OBJECT, format!("required extension \"{name}\" is not installed"));
        let Some(dependent) = self.extensions_being_created.last() else { return Err(missing) };
        if !self.cascade {
            return Err(missing.hint("Use CREATE EXTENSION ... CASCADE to install required extensions too."));
        }
        if self.extensions_being_created.contains(&name) {
            let message =
                format!("cyclic dependency detected between extensions \"{name}\" and \"{dependent}\"");
            return Err(PgError::new(code::INVALID_RECURSION, message));
        }
        self.tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("installing required extension \"{name}\""));
        self.create(name, None)?;
        find_installed_extension(&StatementScope::current(self.tx)?, name)?.ok_or(missing)
    }

    /// Whether the current role may install the extension through the privileges of `rds_superuser`. Those privileges
    /// do not cover untrusted extensions loaded from files, whose scripts could do anything.
    fn may_install_as_administrator(
        self,
        package: &ExtensionPackage,
        control: &ControlParameters,
    ) -> PgResult<bool> {
        let is_built_in = !matches!(package.source, ExtensionSource::Directory(_));
        let is_offered = control.trusted || is_built_in && package.name != "file_fdw";
        Ok(is_offered && !self.tx.session_info.is_superuser() && self.tx.is_rds_administrator()?)
    }

    /// Checks that the current role may run the script, and returns the role that runs it and owns the objects that it
    /// creates.
    fn resolve_script_role(
        self,
        package: &ExtensionPackage,
        control: &ControlParameters,
        verb: &str,
    ) -> PgResult<Oid> {
        let scope = StatementScope::current(self.tx)?;
        if !control.requires_superuser || self.tx.session_info.is_superuser() {
            return Ok(self.tx.session_info.user_oid());
        }
        if self.may_install_as_administrator(package, control)? {
            return Ok(BOOTSTRAP_SUPERUSER);
        }
        let needed = match check_may_create_in_database(&scope) {
            _ if !control.trusted => "be superuser",
            Err(error) if error.code() == code::INSUFFICIENT_PRIVILEGE => {
                "have CREATE privilege on current database"
            }
            other => return other.map(|()| BOOTSTRAP_SUPERUSER),
        };
        let message = format!("permission denied to {verb} extension \"{}\"", package.name);
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
            .hint(format!("Must {needed} to {verb} this extension.")))
    }
}

/// Prevents a schema from being replaced while an extension script that runs as a superuser refers to it by name. This
/// function updates the schema's catalog row, which blocks concurrent changes by the schema's owner.
fn prevent_schema_replacement(ddl: Ddl<'_>, schema: Oid) -> PgResult<()> {
    ddl.update_by_oid::<PgNamespace>(NAMESPACE_OID, schema, |_| ())?;
    // In a search path, `$user` refers to a different schema.
    if &*ddl.catalog_view().row_by_oid::<PgNamespace>(schema)?.nspname == "$user" {
        let message = "must be superuser to create this extension in schema \"$user\"";
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    Ok(())
}

fn target_version<'a>(package: &'a ExtensionPackage, requested: Option<&'a str>) -> PgResult<&'a str> {
    let unknown = || PgError::new(code::INVALID_PARAMETER_VALUE, "version to install must be specified");
    let version = requested.or(package.control.default_version.as_deref()).ok_or_else(unknown)?;
    check_version(version).map(|()| version)
}

fn set_version(ddl: Ddl<'_>, extension: &PgExtension, version: &str) -> PgResult<()> {
    ddl.update_by_oid::<PgExtension>(EXTENSION_OID, extension.oid, |row| row.extversion = version.into())
}

fn record_required_extensions(
    ddl: Ddl<'_>,
    extension: &PgExtension,
    required: &[PgExtension],
) -> PgResult<()> {
    ddl.delete_dependencies(
        extension_address(extension),
        Some(DependencyKind::Normal),
        Some(class::EXTENSION),
    )?;
    ddl.record_dependencies(
        extension_address(extension),
        &Vec::from_iter(required.iter().map(extension_address)),
        DependencyKind::Normal,
    )
}

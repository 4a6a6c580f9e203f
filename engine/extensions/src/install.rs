//! Writes an extension's objects into the catalogs.
//!
//! No SQL is run and no name is resolved through a search path, so a user who installs a trusted extension cannot make
//! it refer to objects of their own.

mod domains;
mod functions;
mod operators;
mod update;

use crate::Extension;
use crate::definition::{Argument, BaseType, ExtensionDefinition};
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::{
    Ddl, DependencyKind, NewColumn, NewRelation, ObjectAddress, ObjectDependencies, class,
};
use redoubt_catalog::rows::{CatalogRow, PgAm, PgExtension, PgTsDict, PgTsTemplate, PgType};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, builtin_type_by_name};
use rustc_hash::FxHashMap;

/// The `pg_collation.oid` of the `default` collation.
const DEFAULT_COLLATION: Oid = 100;

/// The schema that an extension is installed in, and the owners of the extension and of its objects.
#[derive(Clone, Copy, Debug)]
pub struct InstallTarget {
    /// The schema for the extension's objects.
    pub schema: Oid,
    /// The extension's owner.
    pub owner: Oid,
    /// The owner of the extension's objects, which is a superuser.
    pub objects_owner: Oid,
}

struct Installer<'a> {
    ddl: Ddl<'a>,
    extension: &'a Extension,
    definition: &'a ExtensionDefinition,
    extension_address: ObjectAddress,
    schema: Oid,
    owner: Oid,
    /// The OIDs of the functions created so far, by name. For an overloaded name, this is the one created last.
    functions: FxHashMap<&'a str, Oid>,
    /// The OIDs of the operator families created so far, by access method and name.
    operator_families: FxHashMap<(Oid, String), Oid>,
}

impl Extension {
    /// Creates the extension and its member objects. The caller must check privileges.
    ///
    /// # Errors
    /// `42710` or `42723` if one of the objects already exists in the schema. Also fails if a page cannot be written.
    pub fn install(&self, ddl: Ddl<'_>, version: &str, placement: InstallTarget) -> PgResult<()> {
        let InstallTarget { schema, owner, objects_owner } = placement;
        let oid = ddl.allocate_oid()?;
        let row = PgExtension {
            oid,
            extname: self.name.into(),
            extowner: owner,
            extnamespace: schema,
            extrelocatable: self.post_install_script().is_empty(),
            extversion: version.into(),
            extconfig: None,
            extcondition: None,
        };
        ddl.create_object(
            &row,
            oid,
            &ObjectDependencies { namespace: schema, owner, ..ObjectDependencies::default() },
        )?;
        let address = ObjectAddress::new(class::EXTENSION, oid);
        ddl.set_comment(address, Some(self.comment))?;
        Installer::new(ddl, self, &self.definition_for_version(version), &row, objects_owner)
            .install_objects()
    }
}

impl<'a> Installer<'a> {
    fn new(
        ddl: Ddl<'a>,
        extension: &'a Extension,
        definition: &'a ExtensionDefinition,
        row: &PgExtension,
        owner: Oid,
    ) -> Self {
        let (extension_address, schema) = (ObjectAddress::new(class::EXTENSION, row.oid), row.extnamespace);
        let (functions, families) = Default::default();
        Installer {
            ddl,
            extension,
            definition,
            extension_address,
            schema,
            owner,
            functions,
            operator_families: families,
        }
    }

    fn install_objects(&mut self) -> PgResult<()> {
        let definition = self.definition;
        definition.types.iter().try_for_each(|base| self.create_base_type(base))?;
        definition.domains.iter().try_for_each(|domain| self.create_domain(domain))?;
        for (source, target) in &definition.binary_casts {
            self.create_cast(self.type_oid(source)?, self.type_oid(target)?, 0, 'a')?;
        }
        for (name, columns) in &definition.composites {
            self.ddl.create_relation(&self.relation_definition(RelKind::CompositeType, name, columns)?)?;
            self.add_member(class::TYPE, self.type_oid(name)?)?;
        }
        for function in &definition.functions {
            if !definition.types.iter().any(|base| io_function_names(base).contains(&function.name)) {
                self.create_function(function)?;
            }
        }
        definition
            .dictionaries
            .iter()
            .try_for_each(|(name, options)| self.create_dictionary(name, options))?;
        for &(name, oid, handler) in &definition.access_methods {
            let amhandler = self.functions[handler];
            let ties = ObjectDependencies {
                normal: &[ObjectAddress::new(class::PROC, amhandler)],
                ..ObjectDependencies::default()
            };
            self.ddl.create_object(&PgAm { oid, amname: name.into(), amhandler, amtype: 'i' }, oid, &ties)?;
            self.add_member(class::ACCESS_METHOD, oid)?;
        }
        definition.operator_classes.iter().try_for_each(|class| self.create_operator_class(class))
    }

    fn add_member(&self, class: Oid, oid: Oid) -> PgResult<()> {
        self.ddl.record_dependency(
            ObjectAddress::new(class, oid),
            self.extension_address,
            DependencyKind::Extension,
        )
    }

    /// Creates an object that consists of one catalog row. It becomes a member of the extension, unless it is part of
    /// another object.
    fn create_object<R: CatalogRow>(
        &self,
        ties: &ObjectDependencies<'_>,
        row: impl FnOnce(Oid) -> R,
    ) -> PgResult<Oid> {
        let oid = self.ddl.allocate_oid()?;
        self.ddl.create_object(&row(oid), oid, ties)?;
        if ties.internal_owner.is_none() {
            self.add_member(R::CATALOG.oid, oid)?;
        }
        Ok(oid)
    }

    /// Returns the dependencies of a new extension object: on the installation's schema, on the owner, and normal
    /// dependencies on the objects in `normal`.
    fn object_dependencies<'t>(&self, normal: &'t [ObjectAddress]) -> ObjectDependencies<'t> {
        ObjectDependencies {
            namespace: self.schema,
            owner: self.owner,
            normal,
            ..ObjectDependencies::default()
        }
    }

    /// Returns the schema of this extension, or of an extension that it requires.
    fn extension_schema(&self, extension: &str) -> PgResult<Oid> {
        let found =
            self.ddl.catalog_view().scan::<PgExtension>()?.into_iter().find(|row| &*row.extname == extension);
        found
            .map(|row| row.extnamespace)
            .ok_or_else(|| PgError::internal(format!("extension {extension} is missing")))
    }

    /// Replaces each `@extension` placeholder in the definition's SQL with the schema of the extension that it names.
    fn substitute_schemas(&self, sql: &str) -> PgResult<String> {
        let mut parts = sql.split('@');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (extension, rest) = part.split_once('.').expect("a name follows a schema");
            let (name, rest) =
                rest.split_at(rest.find(|c: char| c != '_' && !c.is_alphanumeric()).unwrap_or(rest.len()));
            text +=
                &self.ddl.catalog_view().quote_in_schema(Some(self.extension_schema(extension)?), name)?;
            text += rest;
        }
        Ok(text)
    }

    /// Looks up a type by name. The name can denote a built-in type, one of the extension's own types, or a type that a
    /// required extension names after itself (such as `cube`).
    fn type_oid(&self, name: &str) -> PgResult<Oid> {
        let found = match (name.strip_suffix("[]"), builtin_type_by_name(name)) {
            (Some(element), _) => self.ddl.catalog_view().array_type(self.type_oid(element)?)?,
            (None, Some(builtin)) => Some(builtin.oid),
            (None, None) if self.definition.required_extensions.contains(&name) => self
                .ddl
                .catalog_view()
                .type_by_name(self.extension_schema(name)?, name)?
                .map(|found| found.oid),
            (None, None) => self.ddl.catalog_view().type_by_name(self.schema, name)?.map(|found| found.oid),
        };
        found.ok_or_else(|| PgError::internal(format!("extension {} lacks type {name}", self.extension.name)))
    }

    fn create_base_type(&mut self, base: &BaseType) -> PgResult<()> {
        let oid = self.ddl.create_shell_type(self.schema, base.name, self.owner)?;
        let mut made = [0; 7];
        for (name, made) in io_function_names(base).iter().zip(&mut made) {
            if let Some(function) = self.definition.functions.iter().find(|function| function.name == *name) {
                *made = self.create_function(function)?;
            }
        }
        let [typinput, typoutput, typreceive, typsend, typmodin, typmodout, typanalyze] = made;
        self.ddl.define_base_type(&PgType {
            typlen: -1,
            typbyval: false,
            typstorage: base.storage,
            typcategory: if base.is_string_category { 'S' } else { 'U' },
            typcollation: if base.is_string_category { DEFAULT_COLLATION } else { 0 },
            typinput,
            typoutput,
            typreceive,
            typsend,
            typmodout,
            typanalyze,
            typdelim: base.delimiter,
            typmodin,
            ..self.ddl.catalog_view().require_type(oid)?.row.clone()
        })?;
        self.ddl.set_comment(ObjectAddress::type_(oid), base.comment)?;
        self.add_member(class::TYPE, oid)
    }

    fn relation_definition<'c>(
        &self,
        kind: RelKind,
        name: &str,
        columns: impl IntoIterator<Item = &'c Argument>,
    ) -> PgResult<NewRelation> {
        let mut relation = NewRelation::new(kind, self.schema, name, self.owner);
        for column in columns {
            let info = self.ddl.catalog_view().require_type_info(self.type_oid(&column.type_name)?)?;
            relation.columns.push(NewColumn::new(&*column.name, info.oid, -1, info.collation));
        }
        Ok(relation)
    }

    fn create_dictionary(&self, name: &str, options: &str) -> PgResult<()> {
        let tmpllexize = self.functions[&*format!("{name}_lexize")];
        let needs = [ObjectAddress::new(class::PROC, tmpllexize)];
        let row = |oid| PgTsTemplate {
            oid,
            tmplname: name.into(),
            tmplnamespace: self.schema,
            tmplinit: 0,
            tmpllexize,
        };
        let dicttemplate =
            self.create_object(&ObjectDependencies { owner: 0, ..self.object_dependencies(&needs) }, row)?;
        let row = |oid| PgTsDict {
            oid,
            dictname: name.into(),
            dictnamespace: self.schema,
            dictowner: self.owner,
            dicttemplate,
            dictinitoption: Some(options.into()),
        };
        self.create_object(
            &self.object_dependencies(&[ObjectAddress::new(class::TS_TEMPLATE, dicttemplate)]),
            row,
        )
        .map(drop)
    }
}

/// Returns the names of the I/O functions that must be created before the base type can be defined.
fn io_function_names(base: &BaseType) -> [String; 7] {
    ["in", "out", "recv", "send", "typmod_in", "typmod_out", "analyze"]
        .map(|suffix| format!("{}_{suffix}", base.name))
}

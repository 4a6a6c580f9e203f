//! Machine-readable object identities, as returned by `pg_identify_object` and event triggers. They do not depend on
//! the search path.

use super::describe::{class_naming_info, object_row};
use super::{ObjectAddress, PG_CATALOG, class};
use crate::names::{quote_identifier, quote_qualified};
use crate::rows::*;
use crate::system::system_catalog;
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};

/// The machine-readable identity of an object.
#[derive(Debug, Default)]
pub struct ObjectIdentity {
    /// The object type, such as `table`, `view column` or `aggregate`.
    pub kind: String,
    /// The object's schema, if it has one. Every temporary schema is shown as `pg_temp`.
    pub schema: Option<String>,
    /// The object's name, if the name and schema identify it uniquely.
    pub name: Option<String>,
    /// The complete identity as a single string.
    pub text: String,
    /// The identity in the form of the `object_names` argument of `pg_get_object_address`.
    pub object_names: Vec<String>,
    /// The identity's argument types or other qualifiers, in the form of the `object_args` argument of
    /// `pg_get_object_address`.
    pub args: Vec<String>,
}

impl ObjectIdentity {
    /// Returns the generic object type name for a catalog, used when the specific object is unknown.
    ///
    /// # Errors
    /// `22023` if the OID is not that of an object catalog.
    pub fn generic_type_name(catalog: Oid) -> PgResult<&'static str> {
        let unknown =
            || PgError::new(code::INVALID_PARAMETER_VALUE, format!("unrecognized object class: {catalog}"));
        Ok(match catalog {
            class::RELATION => "relation",
            class::TYPE => "type",
            class::PROC => "routine",
            class::CAST => "cast",
            class::CONSTRAINT => "constraint",
            class::ATTRDEF => "default value",
            class::AMOP => "operator of access method",
            class::AMPROC => "function of access method",
            class::MEMBERSHIP => "role membership",
            class::DEFAULT_ACL => "default acl",
            class::LARGE_OBJECT => "large object",
            class::USER_MAPPING => "user mapping",
            class::PUBLICATION_REL => "publication relation",
            class::PUBLICATION_NAMESPACE => "publication namespace",
            class::TRANSFORM => "transform",
            class::PARAMETER_ACL => "parameter ACL",
            _ => class_naming_info(catalog).ok_or_else(unknown)?.kind_name,
        })
    }

    fn from_parts(text: String, names: Vec<String>, args: Vec<String>) -> ObjectIdentity {
        ObjectIdentity { text, object_names: names, args, ..ObjectIdentity::default() }
    }

    fn into_subobject(mut self, name: &str) -> ObjectIdentity {
        self.object_names.push(name.into());
        ObjectIdentity::from_parts(
            format!("{} on {}", quote_identifier(name), self.text),
            self.object_names,
            Vec::new(),
        )
    }
}

impl CatalogView<'_> {
    /// Returns the identity of an object, or `None` if it does not exist.
    ///
    /// # Errors
    /// Same as [`ObjectIdentity::generic_type_name`]. Also fails if a catalog page cannot be read.
    pub fn identify_object(&self, object: ObjectAddress) -> PgResult<Option<ObjectIdentity>> {
        let kind = ObjectIdentity::generic_type_name(object.class)?;
        let Some((_, row)) = object_row(self.store(), object)? else { return Ok(None) };
        let mut identity = match object.class {
            class::RELATION => return self.identify_relation(object),
            class::TYPE => {
                let (row, text) = (PgType::from_datums(&row)?, self.full_type_name(object.object)?);
                ObjectIdentity {
                    object_names: vec![text.clone()],
                    text,
                    ..self.identity_in_schema(row.typnamespace, &row.typname)?
                }
            }
            class::PROC | class::OPERATOR | class::CAST => self.identify_by_signature(object, &row)?,
            class::CONSTRAINT | class::ATTRDEF | class::REWRITE | class::TRIGGER | class::POLICY => {
                self.identify_subobject(object, &row)?
            }
            class::AMOP | class::AMPROC => self.identify_opfamily_member(object, &row)?,
            class::LARGE_OBJECT => ObjectIdentity::from_parts(
                object.object.to_string(),
                vec![object.object.to_string()],
                Vec::new(),
            ),
            class::MEMBERSHIP => {
                ObjectIdentity::from_parts(self.describe_membership(object.object)?, Vec::new(), Vec::new())
            }
            class::TRANSFORM => {
                let row = PgTransform::from_datums(&row)?;
                let (name, language) = (
                    self.full_type_name(row.trftype)?,
                    self.identify_existing(class::LANGUAGE, row.trflang)?.object_names,
                );
                let on = redoubt_version::Behavior::ShortTransformIdentity.select_if_enabled("", " on");
                ObjectIdentity::from_parts(
                    format!("for {name}{on} language {}", language[0]),
                    vec![name],
                    language,
                )
            }
            class::DEFAULT_ACL => self.identify_default_acl(&PgDefaultAcl::from_datums(&row)?)?,
            class::USER_MAPPING | class::PUBLICATION_REL | class::PUBLICATION_NAMESPACE => {
                self.identify_user_mapping_or_publication_rel(object, &row)?
            }
            _ => self.identify_named_object(object, &row)?,
        };
        if identity.kind.is_empty() {
            identity.kind = kind.into();
        }
        Ok(Some(identity))
    }

    /// Describes a user mapping or a publication member.
    pub(super) fn describe_user_mapping_or_pub_member(
        &self,
        object: ObjectAddress,
        path: &[Oid],
    ) -> PgResult<String> {
        let ObjectIdentity { object_names: names, args, .. } =
            self.identify_existing(object.class, object.object)?;
        let member = match object.class {
            class::USER_MAPPING => return Ok(format!("user mapping for {} on server {}", names[0], args[0])),
            class::PUBLICATION_NAMESPACE => format!("schema {}", names[0]),
            _ => self.describe_object(
                ObjectAddress::relation(self.row_by_oid::<PgPublicationRel>(object.object)?.prrelid),
                path,
            )?,
        };
        Ok(format!("publication of {member} in publication {}", args[0]))
    }

    pub(super) fn describe_membership(&self, oid: Oid) -> PgResult<String> {
        let row: crate::rows::PgAuthMembers = self.row_by_oid(oid)?;
        let [member, role] = [row.member, row.roleid].map(|oid| self.identify_existing(class::ROLE, oid));
        Ok(format!("membership of role {} in role {}", member?.object_names[0], role?.object_names[0]))
    }

    fn identify_existing(&self, class: Oid, oid: Oid) -> PgResult<ObjectIdentity> {
        let found = self.identify_object(ObjectAddress::new(class, oid))?;
        found.ok_or_else(|| {
            PgError::internal(format!("cache lookup failed for object {oid} of class {class}"))
        })
    }

    fn identity_in_schema(&self, schema: Oid, name: &str) -> PgResult<ObjectIdentity> {
        let schema = self.namespace_by_oid(schema)?.map(|row| match row.nspname.starts_with("pg_temp_") {
            true => "pg_temp".to_string(),
            false => row.nspname.to_string(),
        });
        let names = schema.iter().cloned().chain([name.to_string()]).collect();
        let text = quote_qualified(schema.as_deref(), name);
        Ok(ObjectIdentity {
            schema,
            name: Some(name.into()),
            ..ObjectIdentity::from_parts(text, names, Vec::new())
        })
    }

    /// Returns a type's schema-qualified name. Only types that are keywords in the SQL grammar are left unqualified.
    fn full_type_name(&self, oid: Oid) -> PgResult<String> {
        let row = &self.require_type(oid)?.row;
        if let Some(element) = self.array_element(oid)?.filter(|_| row.typstorage != 'p') {
            return Ok(self.full_type_name(element)? + "[]");
        }
        let shown = self.format_type(oid, None, &[PG_CATALOG])?;
        let is_word =
            shown != quote_identifier(&row.typname) || matches!(oid, types::NUMERIC | types::INTERVAL);
        Ok(if row.typnamespace == PG_CATALOG && is_word {
            shown
        } else {
            self.identity_in_schema(row.typnamespace, &row.typname)?.text
        })
    }

    fn full_type_names(&self, types: &[Oid]) -> PgResult<Vec<String>> {
        types
            .iter()
            .map(|oid| if *oid == 0 { Ok("NONE".into()) } else { self.full_type_name(*oid) })
            .collect()
    }

    fn identify_relation(&self, object: ObjectAddress) -> PgResult<Option<ObjectIdentity>> {
        let Some(relation) = self.relation_by_oid(object.object)? else { return Ok(None) };
        let kind = super::describe::relkind_name(relation.kind).to_string();
        let mut identity =
            ObjectIdentity { kind, ..self.identity_in_schema(relation.namespace, &relation.name)? };
        if object.sub_id != 0 {
            let Some(name) = self.column_name_by_number(&relation, object.sub_id)? else { return Ok(None) };
            identity.kind += " column";
            identity.text += &format!(".{}", quote_identifier(&name));
            identity.object_names.push(name);
        }
        Ok(Some(identity))
    }

    fn identify_by_signature(&self, object: ObjectAddress, row: &[Datum]) -> PgResult<ObjectIdentity> {
        let (mut identity, types) = match object.class {
            class::PROC => {
                let row = PgProc::from_datums(row)?;
                let kind = match row.prokind {
                    'a' => "aggregate",
                    'p' => "procedure",
                    _ => "function",
                };
                (
                    ObjectIdentity {
                        kind: kind.into(),
                        ..self.identity_in_schema(row.pronamespace, &row.proname)?
                    },
                    row.proargtypes,
                )
            }
            class::OPERATOR => {
                let row = PgOperator::from_datums(row)?;
                let named = self.identity_in_schema(row.oprnamespace, &row.oprname)?;
                let text = format!("{}.{}", quote_identifier(&named.object_names[0]), row.oprname);
                (ObjectIdentity { text, ..named }, vec![row.oprleft, row.oprright])
            }
            _ => {
                let row = PgCast::from_datums(row)?;
                let (source, target) =
                    (self.full_type_name(row.castsource)?, self.full_type_name(row.casttarget)?);
                return Ok(ObjectIdentity::from_parts(
                    format!("({source} AS {target})"),
                    vec![source],
                    vec![target],
                ));
            }
        };
        (identity.name, identity.args) = (None, self.full_type_names(&types)?);
        identity.text += &format!("({})", identity.args.join(","));
        identity.args.retain(|name| name != "NONE");
        Ok(identity)
    }

    fn identify_subobject(&self, object: ObjectAddress, row: &[Datum]) -> PgResult<ObjectIdentity> {
        let (table, name) = match object.class {
            class::REWRITE => PgRewrite::from_datums(row).map(|row| (row.ev_class, row.rulename))?,
            class::TRIGGER => PgTrigger::from_datums(row).map(|row| (row.tgrelid, row.tgname))?,
            class::POLICY => PgPolicy::from_datums(row).map(|row| (row.polrelid, row.polname))?,
            class::ATTRDEF => {
                let row = PgAttrdef::from_datums(row)?;
                let column =
                    self.identify_object(ObjectAddress::column(row.adrelid, row.adnum))?.unwrap_or_default();
                return Ok(ObjectIdentity::from_parts(
                    format!("for {}", column.text),
                    column.object_names,
                    Vec::new(),
                ));
            }
            _ => {
                let row = PgConstraint::from_datums(row)?;
                let (word, whole) = match row.conrelid {
                    0 => ("domain", self.identify_existing(class::TYPE, row.contypid)?),
                    table => ("table", self.identify_existing(class::RELATION, table)?),
                };
                let (kind, schema) = (format!("{word} constraint"), whole.schema.clone());
                let mut identity = ObjectIdentity { kind, schema, ..whole.into_subobject(&row.conname) };
                if row.conrelid == 0 {
                    identity.args.extend(identity.object_names.pop());
                }
                return Ok(identity);
            }
        };
        Ok(self.identify_existing(class::RELATION, table)?.into_subobject(&name))
    }

    /// Identifies a `pg_amop` or `pg_amproc` row. Both start with the same columns: OID, family, left and right type,
    /// and a number.
    fn identify_opfamily_member(&self, object: ObjectAddress, row: &[Datum]) -> PgResult<ObjectIdentity> {
        let word = if object.class == class::AMOP { "operator" } else { "function" };
        let (mut family, number) =
            (self.identify_existing(class::OPFAMILY, row[1].as_oid()?)?, row[4].as_int2()?);
        let types = self.full_type_names(&[row[2].as_oid()?, row[3].as_oid()?])?;
        family.object_names.push(number.to_string());
        Ok(ObjectIdentity::from_parts(
            format!("{word} {number} ({}) of {}", types.join(", "), family.text),
            family.object_names,
            types,
        ))
    }

    fn identify_default_acl(&self, row: &PgDefaultAcl) -> PgResult<ObjectIdentity> {
        let ObjectIdentity { mut text, object_names: mut names, .. } =
            self.identify_existing(class::ROLE, row.defaclrole)?;
        if let Some(schema) =
            self.identify_object(ObjectAddress::new(class::NAMESPACE, row.defaclnamespace))?
        {
            text += &format!(" in schema {}", schema.text);
            names.extend(schema.object_names);
        }
        let objects = match row.defaclobjtype {
            'r' => "tables",
            'S' => "sequences",
            'f' => "functions",
            'T' => "types",
            'L' => "large objects",
            _ => "schemas",
        };
        Ok(ObjectIdentity::from_parts(
            format!("for role {text} on {objects}"),
            names,
            vec![row.defaclobjtype.into()],
        ))
    }

    /// Identifies a user mapping or a publication member. The row of either kind links two objects, in its second and
    /// third columns.
    fn identify_user_mapping_or_publication_rel(
        &self,
        object: ObjectAddress,
        row: &[Datum],
    ) -> PgResult<ObjectIdentity> {
        let (first, second) = (row[1].as_oid()?, row[2].as_oid()?);
        let (member, link, whole) = if object.class == class::USER_MAPPING {
            let user = if first == 0 {
                self.identity_in_schema(0, "public")?
            } else {
                self.identify_existing(class::ROLE, first)?
            };
            (user, "on server", self.identify_existing(class::FOREIGN_SERVER, second)?)
        } else {
            let of = if object.class == class::PUBLICATION_REL { class::RELATION } else { class::NAMESPACE };
            (
                self.identify_existing(of, second)?,
                "in publication",
                self.identify_existing(class::PUBLICATION, first)?,
            )
        };
        Ok(ObjectIdentity::from_parts(
            format!("{} {link} {}", member.text, whole.object_names[0]),
            member.object_names,
            whole.object_names,
        ))
    }

    fn identify_named_object(&self, object: ObjectAddress, row: &[Datum]) -> PgResult<ObjectIdentity> {
        let Some((catalog, named)) = system_catalog(object.class).zip(class_naming_info(object.class)) else {
            return Err(PgError::unsupported(format!(
                "identifying a {}",
                ObjectIdentity::generic_type_name(object.class)?
            )));
        };
        let schema =
            named.schema_column.map_or(Ok(0), |column| row[catalog.column_position(column)].as_oid())?;
        let mut identity =
            self.identity_in_schema(schema, row[catalog.column_position(named.name_column)].as_str()?)?;
        if matches!(object.class, class::OPCLASS | class::OPFAMILY) {
            let method = self.identify_existing(class::ACCESS_METHOD, row[1].as_oid()?)?;
            identity.text += &format!(" USING {}", method.text);
            identity.object_names.splice(..0, method.object_names);
        }
        Ok(identity)
    }
}

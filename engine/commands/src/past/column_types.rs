//! Chooses today's type for each column of a past table. Values travel as text, so a type is usable only if today's
//! input function makes the same value from the text that the past's output function prints.

use super::connection::PastConnection;
use crate::remote::{protocol_violation_error, quote_remote_name};
use redoubt_analyze::query::{PastColumn, PastEquality};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Oid, TupleDesc, builtin_type, quote_literal, types};
use redoubt_statement::scope::StatementScope;
use std::collections::HashMap;
use std::rc::Rc;
use std::str::FromStr;

/// The operator `=` of all enums.
const ENUM_EQUALITY_OPERATOR: Oid = 3516;
const MAX_TYPE_DEPTH: usize = 100;
/// The types of system catalogs that have no input function, or whose text names roles. They are read as `text`.
const TYPES_READ_AS_TEXT: [&str; 7] =
    ["pg_node_tree", "pg_ndistinct", "pg_dependencies", "pg_mcv_list", "anyarray", "aclitem", "_aclitem"];

/// A column as the past's `pg_attribute` has it.
struct PastAttribute {
    attnum: i16,
    attribute: Attribute,
}

/// A type that is not built in, as the past's `pg_type` has it.
struct PastType {
    /// The qualified name, as SQL.
    name: String,
    kind: String,
    /// The base type of a domain, the element type of an array, the subtype of a range, or the range type of a
    /// multirange. Otherwise 0.
    inner: Oid,
    /// The modifier of a domain's base type.
    typmod: i32,
    /// The relation of a composite type.
    relid: Oid,
}

/// Compares the types of a moment with today's.
struct TypeComparison<'a> {
    scope: &'a StatementScope<'a>,
    connection: &'a PastConnection,
    past_types: HashMap<Oid, Rc<PastType>>,
    differences: HashMap<Oid, Option<String>>,
    /// The number of types that enclose the one being compared.
    depth: usize,
}

/// Describes the columns of a past table. `moment` is for messages.
pub(super) fn describe_columns(
    scope: &StatementScope<'_>,
    connection: &PastConnection,
    relid: Oid,
    moment: &str,
) -> PgResult<(TupleDesc, Vec<PastColumn>)> {
    let mut comparison = TypeComparison {
        scope,
        connection,
        past_types: HashMap::new(),
        differences: HashMap::new(),
        depth: 0,
    };
    let (mut attributes, mut columns) = (Vec::new(), Vec::new());
    for PastAttribute { attnum, mut attribute } in read_attributes(connection, relid)? {
        let remote_sql = quote_remote_name(&attribute.name);
        let mut column = PastColumn { attnum, remote_sql, equality: None, read_error: None };
        comparison.replace_domain_with_base_type(&mut attribute)?;
        let builtin_name = builtin_type(attribute.type_oid).map_or("", |info| &*info.name);
        if TYPES_READ_AS_TEXT.contains(&builtin_name) {
            attribute = Attribute::new(attribute.name, types::TEXT);
        } else if is_object_identifier(builtin_name) {
            // The name that the clone would print may mean another object today.
            column.remote_sql += if builtin_name.starts_with('_') { "::oid[]" } else { "::oid" };
        } else if let Some(difference) = comparison.column_difference(&attribute)? {
            let message = format!("cannot read column \"{}\" as of {moment}", attribute.name);
            column.read_error =
                Some(PgError::new(code::DATATYPE_MISMATCH, message).detail(difference).hint(format!(
                    "Leave the column out, or connect to the past: psql -U \"ROLE@{moment}\"."
                )));
            attribute = Attribute::new(attribute.name, types::TEXT);
        } else {
            column.equality = comparison.equality(attribute.type_oid)?;
        }
        attributes.push(attribute);
        columns.push(column);
    }
    Ok((TupleDesc::new(attributes), columns))
}

pub(super) fn parse_number<T: FromStr>(text: &str) -> PgResult<T> {
    text.parse().map_err(|_| protocol_violation_error())
}

fn read_attributes(connection: &PastConnection, relid: Oid) -> PgResult<Vec<PastAttribute>> {
    let rows = connection.text_rows(&format!(
        "SELECT attnum, attname, atttypid, atttypmod, attcollation FROM pg_attribute \
         WHERE attrelid = '{relid}' AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
    ))?;
    let parse = |[attnum, name, type_oid, typmod, collation]: [String; 5]| {
        let attribute = Attribute::new(name, parse_number(&type_oid)?).with_typmod(parse_number(&typmod)?);
        let attribute = Attribute { collation: parse_number(&collation)?, ..attribute };
        Ok(PastAttribute { attnum: parse_number(&attnum)?, attribute })
    };
    rows.into_iter().map(parse).collect()
}

/// Whether a built-in type is `regclass` or the like, or an array of one.
fn is_object_identifier(name: &str) -> bool {
    name.trim_start_matches('_').starts_with("reg")
}

impl TypeComparison<'_> {
    /// Today's constraints of a domain must not apply to the values of its past.
    fn replace_domain_with_base_type(&mut self, attribute: &mut Attribute) -> PgResult<()> {
        while builtin_type(attribute.type_oid).is_none() {
            let past = self.past_type(attribute.type_oid)?;
            if past.kind != "d" {
                break;
            }
            (attribute.type_oid, attribute.typmod) = (past.inner, past.typmod);
        }
        Ok(())
    }

    fn column_difference(&mut self, attribute: &Attribute) -> PgResult<Option<String>> {
        if attribute.collation != 0 && self.scope.catalog().collation_by_oid(attribute.collation)?.is_none() {
            return Ok(Some("Its collation no longer exists.".into()));
        }
        self.difference(attribute.type_oid)
    }

    /// Returns a sentence that says why a type's past values cannot be read today, or `None` if they can.
    fn difference(&mut self, oid: Oid) -> PgResult<Option<String>> {
        if let Some(info) = builtin_type(oid) {
            let names_objects = is_object_identifier(&info.name) || TYPES_READ_AS_TEXT.contains(&&*info.name);
            return Ok(names_objects.then(|| format!("Its values contain the type {}.", info.name)));
        }
        if let Some(known) = self.differences.get(&oid) {
            return Ok(known.clone());
        }
        if self.depth == MAX_TYPE_DEPTH {
            return Ok(Some(format!("Its type is nested more than {MAX_TYPE_DEPTH} levels deep.")));
        }
        self.depth += 1;
        let found = self.compare_user_type(oid)?;
        self.depth -= 1;
        self.differences.insert(oid, found.clone());
        Ok(found)
    }

    fn compare_user_type(&mut self, oid: Oid) -> PgResult<Option<String>> {
        let (past, catalog) = (self.past_type(oid)?, self.scope.catalog());
        if past.inner != 0
            && let Some(difference) = self.difference(past.inner)?
        {
            return Ok(Some(difference));
        }
        if catalog.type_by_oid(oid)?.is_none() {
            return Ok(Some(format!("Type {} no longer exists.", past.name)));
        }
        if past.kind == "e" {
            let today = catalog.enum_members(oid)?;
            let today: HashMap<Oid, &str> =
                today.iter().map(|member| (member.oid, &*member.enumlabel)).collect();
            for [member, label] in self.enum_members(oid)? {
                if today.get(&parse_number::<Oid>(&member)?) != Some(&label.as_str()) {
                    return Ok(Some(format!(
                        "The label \"{label}\" of type {} has been renamed.",
                        past.name
                    )));
                }
            }
        } else if past.kind == "c" {
            let (fields, today) =
                (read_attributes(self.connection, past.relid)?, catalog.composite_desc(oid)?);
            let live = (1..).zip(today.attrs.iter()).filter(|(_, field)| !field.dropped);
            let shape = |attnum: i16, field: &Attribute| (attnum, field.type_oid, field.typmod);
            let past_shape = fields.iter().map(|field| shape(field.attnum, &field.attribute));
            if !live.map(|(attnum, field)| shape(attnum, field)).eq(past_shape) {
                return Ok(Some(format!("The attributes of type {} have changed.", past.name)));
            }
            for field in &fields {
                if let Some(difference) = self.difference(field.attribute.type_oid)? {
                    return Ok(Some(difference));
                }
            }
        }
        Ok(None)
    }

    /// Returns how the clone compares a column of an enum or of an extension's type with a value, so that its index can
    /// be used.
    fn equality(&mut self, oid: Oid) -> PgResult<Option<PastEquality>> {
        if builtin_type(oid).is_some() {
            return Ok(None);
        }
        let past = self.past_type(oid)?;
        let name = &past.name;
        if past.kind == "e" {
            // The value may be a label that has been added since, which a cast would refuse. The clone's planner folds
            // the CASE to a constant, and so can use its statistics.
            let arm = |[_, label]: [String; 2]| format!(" WHEN {0} THEN {0}::{name}", quote_literal(&label));
            let arms = String::from_iter(self.enum_members(oid)?.into_iter().map(arm));
            return Ok((!arms.is_empty()).then(|| PastEquality {
                operator: ENUM_EQUALITY_OPERATOR,
                before_value: format!("::{name} = CASE "),
                after_value: format!("::text{arms} END"),
            }));
        }
        if past.kind != "b" || past.inner != 0 {
            return Ok(None);
        }
        let mut operators = self.connection.text_rows(&format!(
            "SELECT o.oid, quote_ident(nspname) FROM pg_operator o JOIN pg_namespace n ON n.oid = oprnamespace \
             WHERE oprname = '=' AND oprleft = '{oid}' AND oprright = '{oid}' \
             AND EXISTS (SELECT FROM pg_amop WHERE amopopr = o.oid)"
        ))?;
        let Some([operator, schema]) = operators.pop() else { return Ok(None) };
        Ok(Some(PastEquality {
            operator: parse_number(&operator)?,
            before_value: format!("::{name} OPERATOR({schema}.=) "),
            after_value: format!("::{name}"),
        }))
    }

    /// Returns the OID and the label of each member.
    fn enum_members(&self, oid: Oid) -> PgResult<Vec<[String; 2]>> {
        self.connection.text_rows(&format!("SELECT oid, enumlabel FROM pg_enum WHERE enumtypid = '{oid}'"))
    }

    fn past_type(&mut self, oid: Oid) -> PgResult<Rc<PastType>> {
        if let Some(known) = self.past_types.get(&oid) {
            return Ok(known.clone());
        }
        let mut rows = self.connection.text_rows(&format!(
            "SELECT format_type(oid, NULL), typtype, typtypmod, typrelid, CASE typtype WHEN 'd' THEN typbasetype \
             WHEN 'r' THEN (SELECT rngsubtype FROM pg_range WHERE rngtypid = t.oid) \
             WHEN 'm' THEN (SELECT rngtypid FROM pg_range WHERE rngmultitypid = t.oid) ELSE typelem END \
             FROM pg_type t WHERE oid = '{oid}'"
        ))?;
        let [name, kind, typmod, relid, inner] = rows.pop().ok_or_else(protocol_violation_error)?;
        let (inner, typmod, relid) = (parse_number(&inner)?, parse_number(&typmod)?, parse_number(&relid)?);
        let past = Rc::new(PastType { name, kind, inner, typmod, relid });
        self.past_types.insert(oid, past.clone());
        Ok(past)
    }
}

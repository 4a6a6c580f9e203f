//! Shell types, and base types defined with the server's built-in functions (PostgreSQL's `DefineType`).
//!
//! A value of such a type is represented as the built-in type that its input function parses, so no other code needs to
//! know a new representation.

use crate::ddl::creation_target;
use crate::ddl::objects::definition::{DefinitionAttributes, function_name, requires_value_error};
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::{PgProc, PgType};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension;
use redoubt_functions::{Oid, type_of_io_function, types};
use redoubt_sql::tree::{DefElem, DefValue, ObjectName, Persistence};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// `pg_collation.oid` of `default`.
const DEFAULT_COLLATION: Oid = 100;
/// `pg_proc.oid` of `raw_array_subscript_handler`.
const RAW_ARRAY_SUBSCRIPT_HANDLER: Oid = 6180;

fn invalid_definition_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}

/// The signature required of one of a type's support functions.
struct SupportFunctionSpec {
    /// The function's description in error messages.
    description: &'static str,
    /// The accepted lists of argument types.
    signatures: Vec<Vec<Oid>>,
    result_type: Oid,
}

/// Implements `CREATE TYPE name`, which creates a shell type, and `CREATE TYPE name (INPUT = ...)`, which completes
/// one.
pub(crate) fn create_base_type(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    options: Option<&[DefElem]>,
) -> PgResult<()> {
    if !scope.session_info().is_superuser() {
        let message = "must be superuser to create a base type";
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    let place = creation_target(scope, name, Persistence::Permanent)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let Some(options) = options else {
        return ddl
            .create_shell_type(place.namespace, &place.name, scope.session_info().user_oid())
            .map(|_| ());
    };
    let found = scope.catalog().type_by_name(place.namespace, &place.name)?;
    let Some(shell) = found else {
        let message = format!("type \"{}\" does not exist", place.name);
        return Err(PgError::new(code::DUPLICATE_OBJECT, message).hint(
            "Create the type as a shell type, then create its I/O functions, then do a full CREATE TYPE.",
        ));
    };
    if shell.typisdefined {
        let message = format!("type \"{}\" already exists", place.name);
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    let said = BaseTypeOptions(DefinitionAttributes::read(scope.tx, options, "type", ATTRIBUTE_NAMES)?);
    let mut row = shell.row.clone();
    said.apply_type_attributes(scope, &mut row)?;
    said.apply_functions(scope, &mut row)?;
    check_layout(&row)?;
    ddl.define_base_type(&row)
}

/// The attributes allowed in a type definition, each with its canonical name.
const ATTRIBUTE_NAMES: &[(&str, &str)] = &[
    ("like", "like"),
    ("internallength", "internallength"),
    ("input", "input"),
    ("output", "output"),
    ("receive", "receive"),
    ("send", "send"),
    ("typmod_in", "typmod_in"),
    ("typmod_out", "typmod_out"),
    ("analyze", "analyze"),
    ("analyse", "analyze"),
    ("subscript", "subscript"),
    ("category", "category"),
    ("preferred", "preferred"),
    ("delimiter", "delimiter"),
    ("element", "element"),
    ("default", "default"),
    ("passedbyvalue", "passedbyvalue"),
    ("alignment", "alignment"),
    ("storage", "storage"),
    ("collatable", "collatable"),
];

/// The attributes given in a base type's definition.
struct BaseTypeOptions<'a>(DefinitionAttributes<'a>);

impl BaseTypeOptions<'_> {
    fn apply_storage(&self, row: &mut PgType) -> PgResult<()> {
        if let Some(storage) = self.0.text("storage")? {
            row.typstorage = match storage.to_ascii_lowercase().as_str() {
                "plain" => 'p',
                "external" => 'e',
                "extended" => 'x',
                "main" => 'm',
                _ => return Err(not_recognized_error("storage", &storage)),
            };
        }
        Ok(())
    }

    fn apply_optional_functions(&self, scope: &StatementScope<'_>, row: &mut PgType) -> PgResult<()> {
        use types::{BOOL, BYTEA, CSTRING, CSTRING_ARRAY, INT4, INTERNAL, OID};
        let own = row.oid;
        for (name, description, signatures, result_type, function) in [
            (
                "receive",
                "type receive",
                vec![vec![INTERNAL], vec![INTERNAL, OID, INT4]],
                own,
                &mut row.typreceive,
            ),
            ("send", "type send", vec![vec![own]], BYTEA, &mut row.typsend),
            ("typmod_in", "typmod_in", vec![vec![CSTRING_ARRAY]], INT4, &mut row.typmodin),
            ("typmod_out", "typmod_out", vec![vec![INT4]], CSTRING, &mut row.typmodout),
            ("analyze", "type analyze", vec![vec![INTERNAL]], BOOL, &mut row.typanalyze),
            ("subscript", "type subscripting", vec![vec![INTERNAL]], INTERNAL, &mut row.typsubscript),
        ] {
            let Some(option) = self.0.get(name) else { continue };
            *function = if option.value_text().as_deref() == Some("none") {
                0
            } else {
                resolve_support_function(
                    scope,
                    option,
                    &SupportFunctionSpec { description, signatures, result_type },
                )?
                .oid
            };
        }
        let [input, output, receive, send] = [row.typinput, row.typoutput, row.typreceive, row.typsend]
            .map(|oid| scope.catalog().proc_by_oid(oid));
        check_same_representation(&[input?.as_ref(), output?.as_ref(), receive?.as_ref(), send?.as_ref()])
    }

    /// Sets all of the new type's attributes in `row`, except its support functions.
    fn apply_type_attributes(&self, scope: &StatementScope<'_>, row: &mut PgType) -> PgResult<()> {
        (row.typlen, row.typbyval, row.typalign, row.typstorage) = (-1, false, 'i', 'p');
        if let Some(like) = self.0.resolve_type("like", scope)? {
            let like = scope.catalog().require_type(like)?;
            (row.typlen, row.typbyval) = (like.typlen, like.typbyval);
            (row.typalign, row.typstorage) = (like.typalign, like.typstorage);
        }
        if let Some(length) = self.0.get("internallength") {
            row.typlen = parse_internal_length(length)?;
        }
        row.typcategory = 'U';
        if let Some(category) = self.0.text("category")? {
            let first = category.chars().next().filter(|first| matches!(first, ' '..='~'));
            row.typcategory = first.ok_or_else(|| {
                let message = format!("invalid type category \"{category}\": must be simple ASCII");
                PgError::new(code::INVALID_PARAMETER_VALUE, message)
            })?;
        }
        row.typispreferred = self.0.boolean("preferred")?;
        row.typdelim = self.0.text("delimiter")?.and_then(|text| text.chars().next()).unwrap_or(',');
        if let Some(element) = self.0.resolve_type("element", scope)? {
            if scope.catalog().require_type_info(element)?.typtype == 'p' {
                let shown = scope.catalog().format_type(element, None, &scope.search_path)?;
                let message = format!("array element type cannot be {shown}");
                return Err(PgError::new(code::DATATYPE_MISMATCH, message));
            }
            row.typelem = element;
        }
        row.typdefault = self.0.text("default")?.map(Into::into);
        if self.0.get("passedbyvalue").is_some() {
            row.typbyval = self.0.boolean("passedbyvalue")?;
        }
        if let Some(alignment) = self.0.text("alignment")? {
            row.typalign = match alignment.trim_start_matches("pg_catalog.").to_ascii_lowercase().as_str() {
                "double" | "float8" => 'd',
                "int4" => 'i',
                "int2" => 's',
                "char" | "bpchar" => 'c',
                _ => return Err(not_recognized_error("alignment", &alignment)),
            };
        }
        self.apply_storage(row)?;
        row.typcollation = if self.0.boolean("collatable")? { DEFAULT_COLLATION } else { 0 };
        Ok(())
    }

    fn apply_functions(&self, scope: &StatementScope<'_>, row: &mut PgType) -> PgResult<()> {
        let missing =
            |what: &str| invalid_definition_error(format!("type {what} function must be specified"));
        let required = |name| self.0.get(name).ok_or_else(|| missing(name));
        let (input, output) = (required("input")?, required("output")?);
        let (modin, modout) = (self.0.get("typmod_in"), self.0.get("typmod_out"));
        if modin.is_none() && modout.is_some() {
            let message = "type modifier output function is useless without a type modifier input function";
            return Err(invalid_definition_error(message));
        }
        let own = row.oid;
        let role = |description, signatures, result_type| SupportFunctionSpec {
            description,
            signatures,
            result_type,
        };
        let reading = |first| vec![vec![first], vec![first, types::OID, types::INT4]];
        let input =
            resolve_support_function(scope, input, &role("type input", reading(types::CSTRING), own))?;
        let output =
            resolve_support_function(scope, output, &role("type output", vec![vec![own]], types::CSTRING))?;
        (row.typinput, row.typoutput) = (input.oid, output.oid);
        self.apply_optional_functions(scope, row)?;
        if row.typelem != 0 && row.typsubscript == 0 {
            let element = scope.catalog().require_type(row.typelem)?;
            if row.typlen <= 0 || row.typbyval || element.typlen <= 0 {
                return Err(invalid_definition_error(
                    "element type cannot be specified without a subscripting function",
                ));
            }
            row.typsubscript = RAW_ARRAY_SUBSCRIPT_HANDLER;
        }
        Ok(())
    }
}

/// Finds the function with this name and exactly these argument types.
///
/// # Errors
/// `3F000` if the schema does not exist, or an error from reading the catalogs.
pub(crate) fn find_function_by_signature(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    arguments: &[Oid],
) -> PgResult<Option<Arc<PgProc>>> {
    let schemas = match scope.resolve_schema_qualifier(name)? {
        None => scope.catalog().path_without_temp_schema(&scope.search_path),
        Some(schema) => vec![schema],
    };
    let procs = scope.catalog().procs_by_name(name.last_part().as_str())?;
    let found = schemas.iter().find_map(|schema| {
        procs.iter().find(|row| row.pronamespace == *schema && row.proargtypes == arguments)
    });
    Ok(found.cloned())
}

/// Looks up and validates a support function named in a type definition.
fn resolve_support_function(
    scope: &StatementScope<'_>,
    option: &DefElem,
    role: &SupportFunctionSpec,
) -> PgResult<Arc<PgProc>> {
    let name = function_name(option)?;
    let mut found = Vec::new();
    for form in &role.signatures {
        found.extend(find_function_by_signature(scope, &name, form)?);
    }
    let function = match found.as_slice() {
        [] => {
            let arguments = crate::ddl::routines::function_parameters::format_type_list(
                scope,
                &role.signatures[0],
                ", ",
            )?;
            let message = format!("function {}({arguments}) does not exist", name.to_dotted_string());
            return Err(PgError::new(code::UNDEFINED_FUNCTION, message));
        }
        [only] => only.clone(),
        _ => {
            let message =
                format!("{} function {} has multiple matches", role.description, name.to_dotted_string());
            return Err(PgError::new(code::AMBIGUOUS_FUNCTION, message));
        }
    };
    if function.prorettype != role.result_type {
        let shown = scope.catalog().format_type(role.result_type, None, &scope.search_path)?;
        let message =
            format!("{} function {} must return type {shown}", role.description, name.to_dotted_string());
        return Err(invalid_definition_error(message));
    }
    Ok(function)
}

/// Checks that all of a type's functions operate on the same built-in representation.
fn check_same_representation(functions: &[Option<&Arc<PgProc>>]) -> PgResult<()> {
    // An extension's type has its own implementation, identified by its input function.
    if functions[0].is_some_and(|input| {
        matches!(extension::lookup_symbol(&input.prosrc), Some(extension::ExtensionSymbol::Input(..)))
    }) {
        return Ok(());
    }
    let mut known = None;
    for function in functions.iter().flatten() {
        let Some(read) = type_of_io_function(&function.prosrc) else {
            let what = format!("a base type over function {}", function.prosrc);
            return Err(PgError::unsupported(what));
        };
        if *known.get_or_insert(read) != read {
            return Err(PgError::unsupported("a base type whose functions are those of different types"));
        }
    }
    Ok(())
}

/// Performs the checks of PostgreSQL's `TypeCreate` on size, alignment and storage.
fn check_layout(row: &PgType) -> PgResult<()> {
    let (length, align) = (row.typlen, row.typalign);
    if length < -2 || length == 0 {
        return Err(invalid_definition_error(format!("invalid type internal size {length}")));
    }
    if row.typbyval {
        let fitting = match length {
            1 => 'c',
            2 => 's',
            4 => 'i',
            8 => 'd',
            _ => {
                let message = format!("internal size {length} is invalid for passed-by-value type");
                return Err(invalid_definition_error(message));
            }
        };
        if align != fitting {
            return Err(invalid_definition_error(format!(
                "alignment \"{align}\" is invalid for passed-by-value type of size {length}"
            )));
        }
    } else if (length == -1 && !matches!(align, 'i' | 'd')) || (length == -2 && align != 'c') {
        return Err(invalid_definition_error(format!(
            "alignment \"{align}\" is invalid for variable-length type"
        )));
    }
    if row.typstorage != 'p' && length != -1 {
        return Err(invalid_definition_error("fixed-size types must have storage PLAIN"));
    }
    Ok(())
}

fn not_recognized_error(what: &str, text: &str) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, format!("{what} \"{text}\" not recognized"))
}

/// Parses INTERNALLENGTH: a size in bytes, or -1 for `variable` (PostgreSQL's `defGetTypeLength`).
fn parse_internal_length(option: &DefElem) -> PgResult<i16> {
    let refuse = |text: &str| {
        let message = format!("invalid argument for {}: \"{text}\"", option.name.name);
        Err(PgError::new(code::SYNTAX_ERROR, message))
    };
    match &option.value {
        None => Err(requires_value_error(option, "a parameter")),
        Some(DefValue::Integer(length)) => Ok(*length as i16),
        Some(DefValue::Number(_)) => Err(requires_value_error(option, "an integer value")),
        Some(value) => match value.text() {
            text if text.eq_ignore_ascii_case("variable") => Ok(-1),
            text => refuse(&text),
        },
    }
}

/// Implements `ALTER TYPE ... SET (...)`.
pub(crate) fn alter_base_type(tx: Transaction<'_>, name: &ObjectName, options: &[DefElem]) -> PgResult<()> {
    use redoubt_sql::tree::{ObjectRef, ObjectType};
    const ALTERABLE_ATTRIBUTES: [&str; 7] =
        ["storage", "receive", "send", "typmod_in", "typmod_out", "analyze", "subscript"];
    let (scope, address) = crate::ddl::text_search::lock_owned_object(
        tx,
        ObjectType::Type,
        &ObjectRef::from_name(name.clone()),
    )?;
    crate::ddl::indexes::operator_class::check_superuser(&scope, "alter a type")?;
    let old = scope.catalog().require_type(address.object)?;
    if !old.typisdefined {
        return Err(PgError::new(
            code::UNDEFINED_OBJECT,
            format!("type \"{}\" is only a shell", name.to_dotted_string()),
        ));
    }
    if old.typtype != 'b' || old.typarray == 0 {
        return Err(PgError::new(
            code::WRONG_OBJECT_TYPE,
            format!("{} is not a base type", name.to_dotted_string()),
        ));
    }
    if address.is_pinned() {
        return Err(PgError::unsupported("ALTER TYPE SET of a built-in type"));
    }
    if let Some(fixed) = options.iter().find(|option| !ALTERABLE_ATTRIBUTES.contains(&option.name.as_str())) {
        return Err(PgError::new(
            code::SYNTAX_ERROR,
            format!("type attribute \"{}\" cannot be changed", fixed.name.name),
        ));
    }
    let (said, mut row) =
        (BaseTypeOptions(DefinitionAttributes::read(tx, options, "type", ATTRIBUTE_NAMES)?), old.row.clone());
    said.apply_storage(&mut row)?;
    if row.typstorage == 'p' && old.typstorage != 'p' {
        return Err(invalid_definition_error("cannot change type's storage to PLAIN"));
    }
    said.apply_optional_functions(&scope, &mut row)?;
    check_layout(&row)?;
    Ddl::new(scope.store(), &scope.search_path).redefine_base_type(&row)
}

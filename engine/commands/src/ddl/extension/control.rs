//! Control files (PostgreSQL's documentation, "Extension Files").

mod includes;

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Encoding;
use redoubt_statement::settings::file::Assignment;
use redoubt_statement::settings::split_identifiers;
use redoubt_version::Behavior;

/// The control file parameters of an extension, or of one of its versions.
#[derive(Clone)]
pub struct ControlParameters {
    /// The version to install when none is specified.
    pub default_version: Option<String>,
    /// The comment set on the extension when it is installed.
    pub comment: Option<String>,
    /// The schema in which the extension must be installed, if it is fixed.
    pub schema: Option<String>,
    /// The extensions that must be installed first.
    pub requires: Vec<String>,
    /// Whether SET SCHEMA is allowed.
    pub relocatable: bool,
    /// Whether only a superuser may run the extension's scripts.
    pub requires_superuser: bool,
    /// Whether any role with CREATE on the database may install the extension. Its scripts then run as a superuser.
    pub trusted: bool,
    /// The required extensions that must not be moved to another schema.
    pub(super) no_relocate: Vec<String>,
    pub(super) directory: Option<String>,
    pub(super) module_pathname: Option<String>,
    pub(super) encoding: Option<Encoding>,
}

/// The kind of control file. A version's secondary file overrides the extension's primary one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ControlFileKind {
    Primary,
    Secondary,
}

impl ControlParameters {
    pub(super) const DEFAULT: ControlParameters = ControlParameters {
        default_version: None,
        comment: None,
        schema: None,
        requires: Vec::new(),
        relocatable: false,
        requires_superuser: true,
        trusted: false,
        no_relocate: Vec::new(),
        directory: None,
        module_pathname: None,
        encoding: None,
    };

    /// Applies the settings in a control file's text, and returns the result.
    pub(super) fn apply_file(
        mut self,
        text: &str,
        file: &str,
        kind: ControlFileKind,
    ) -> PgResult<ControlParameters> {
        let syntax = |message| PgError::new(code::SYNTAX_ERROR, message);
        for Assignment { name, value } in includes::parse_assignments(text, file.as_ref(), 0)? {
            let invalid =
                |what| PgError::new(code::INVALID_PARAMETER_VALUE, format!("parameter \"{name}\" {what}"));
            let boolean =
                || redoubt_functions::parse_bool(&value).ok_or_else(|| invalid("requires a Boolean value"));
            let names =
                || split_identifiers(&value).ok_or_else(|| invalid("must be a list of extension names"));
            match &*name {
                "directory" | "default_version" if kind == ControlFileKind::Secondary => {
                    return Err(syntax(format!(
                        "parameter \"{name}\" cannot be set in a secondary extension control file"
                    )));
                }
                "directory" => self.directory = Some(value),
                "default_version" => self.default_version = Some(value),
                "module_pathname" => self.module_pathname = Some(value),
                "comment" => self.comment = Some(value),
                "schema" => self.schema = Some(value),
                "relocatable" => self.relocatable = boolean()?,
                "superuser" => self.requires_superuser = boolean()?,
                "trusted" => self.trusted = boolean()?,
                "requires" => self.requires = names()?,
                "no_relocate" if Behavior::RequiredExtensionSchemas.is_enabled() => {
                    self.no_relocate = names()?
                }
                "encoding" => {
                    let unknown = || {
                        PgError::new(
                            code::UNDEFINED_OBJECT,
                            format!("\"{value}\" is not a valid encoding name"),
                        )
                    };
                    self.encoding = Some(Encoding::from_name(&value).ok_or_else(unknown)?);
                }
                _ => return Err(syntax(format!("unrecognized parameter \"{name}\" in file \"{file}\""))),
            }
        }
        if self.relocatable && self.schema.is_some() {
            return Err(syntax(
                "parameter \"schema\" cannot be specified when \"relocatable\" is true".into(),
            ));
        }
        Ok(self)
    }
}

pub(super) fn check_name(name: &str) -> PgResult<()> {
    check_file_name_part(name, "extension", "Extension")
}

pub(super) fn check_version(version: &str) -> PgResult<()> {
    check_file_name_part(version, "extension version", "Version")
}

fn check_file_name_part(part: &str, what: &str, kind: &str) -> PgResult<()> {
    let fault = match part {
        "" => "be empty",
        _ if part.contains("--") => "contain \"--\"",
        _ if part.starts_with('-') || part.ends_with('-') => "begin or end with \"-\"",
        _ if part.contains('/') => "contain directory separator characters",
        _ => return Ok(()),
    };
    Err(PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid {what} name: \"{part}\""))
        .detail(format!("{kind} names must not {fault}.")))
}

//! Finds extensions, first among the built-in ones and then in `redoubt.extension_path`.

use super::control::{ControlFileKind, ControlParameters, check_name};
use super::versions::VersionGraph;
use crate::ddl::routines::library::is_available_to_extensions;
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::{Extension, SCRIPTED_EXTENSIONS, ScriptedExtension, later_versions};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::settings::{Parameter, SettingSource};
use redoubt_statement::transaction::Transaction;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// An extension that is available for installation.
pub struct ExtensionPackage {
    /// The extension's name.
    pub name: String,
    /// The parameters from the primary control file.
    pub control: ControlParameters,
    /// The available versions and update scripts.
    pub versions: VersionGraph,
    pub(super) source: ExtensionSource,
    /// Maps each accepted version name to the version that implements it. See
    /// [`ExtensionPackage::resolve_version_alias`].
    version_aliases: Vec<(String, String)>,
}

pub(super) enum ExtensionSource {
    /// A built-in extension whose objects are declared in Rust code.
    Declared(&'static Extension),
    /// A built-in extension defined by an SQL script.
    Script(&'static ScriptedExtension),
    /// An external extension whose scripts are in this directory.
    Directory(PathBuf),
}

impl ExtensionPackage {
    /// Finds an extension by name.
    ///
    /// # Errors
    /// `0A000` if there is none, or an error from reading its control file.
    pub fn find(tx: Transaction<'_>, name: &str) -> PgResult<ExtensionPackage> {
        check_name(name)?;
        if let Some((mut control, source)) = find_built_in(name)? {
            let mut versions = VersionGraph::default();
            let mut built = Vec::from_iter(control.default_version.as_deref());
            built.append(&mut later_versions(name).collect::<Vec<&'static str>>());
            let version_aliases = super::version_aliases::all_versions(name, &built);
            version_aliases.iter().take(1).for_each(|(first, _)| versions.add(first));
            version_aliases
                .windows(2)
                .for_each(|step| versions.add(&format!("{}--{}", step[0].0, step[1].0)));
            control.default_version = version_aliases.last().map(|(last, _)| last.clone());
            return Ok(ExtensionPackage { name: name.into(), control, versions, source, version_aliases });
        }
        for home in search_directories(tx)? {
            let file = home.join(format!("{name}.control"));
            let Some(control) = read_control(ControlParameters::DEFAULT, &file, ControlFileKind::Primary)?
            else {
                continue;
            };
            let directory =
                control.directory.as_ref().map_or(home.clone(), |other| home.join("..").join(other));
            let (mut versions, prefix) = (VersionGraph::default(), format!("{name}--"));
            file_stems(&directory, ".sql")?
                .iter()
                .filter_map(|stem| stem.strip_prefix(&prefix))
                .for_each(|script| versions.add(script));
            return Ok(ExtensionPackage {
                name: name.into(),
                control,
                versions,
                source: ExtensionSource::Directory(directory),
                version_aliases: Vec::new(),
            });
        }
        Err(not_available_error(name).detail(format!(
            "It is not built in, and no directory of redoubt.extension_path has \"{name}.control\"."
        )))
    }

    /// Returns all available extensions except those that need a shared library. An extension with invalid files is
    /// skipped with a warning.
    pub fn list_available(tx: Transaction<'_>) -> Vec<ExtensionPackage> {
        let warn = |error: PgError| tx.warn(error.code(), error.message().into());
        let built =
            Extension::all().map(|one| one.name).chain(SCRIPTED_EXTENSIONS.iter().map(|one| one.name));
        let mut names: BTreeSet<String> = built.map(String::from).collect();
        for directory in search_directories(tx).map_err(warn).unwrap_or_default() {
            names.extend(file_stems(&directory, ".control").map_err(warn).unwrap_or_default());
        }
        let usable = |name: &String| match ExtensionPackage::find(tx, name)
            .and_then(ExtensionPackage::check_scripts_readable)
        {
            Err(error) if error.code() == code::FEATURE_NOT_SUPPORTED => None,
            other => other.map_err(warn).ok(),
        };
        names.iter().filter(|name| !name.contains("--")).filter_map(usable).collect()
    }

    fn check_scripts_readable(self) -> PgResult<ExtensionPackage> {
        let path =
            self.control.default_version.as_ref().and_then(|version| self.versions.install_path(version));
        let mut from = None;
        for to in path.unwrap_or_default() {
            self.read_script(&self.script_name(from.replace(to), to), &self.control_for_version(to)?)?;
        }
        Ok(self)
    }

    /// Returns the control parameters of one version.
    ///
    /// # Errors
    /// Fails if its secondary control file cannot be read.
    pub fn control_for_version(&self, version: &str) -> PgResult<ControlParameters> {
        let ExtensionSource::Directory(directory) = &self.source else { return Ok(self.control.clone()) };
        let file = directory.join(format!("{}--{version}.control", self.name));
        Ok(read_control(self.control.clone(), &file, ControlFileKind::Secondary)?
            .unwrap_or_else(|| self.control.clone()))
    }

    /// Returns the version that supplies the objects of `version`. This differs from `version` only for older versions
    /// of a built-in extension.
    pub(super) fn resolve_version_alias<'a>(&'a self, version: &'a str) -> &'a str {
        self.version_aliases.iter().find(|(named, _)| named == version).map_or(version, |(_, built)| built)
    }

    pub(super) fn script_name(&self, from: Option<&str>, to: &str) -> String {
        let (from, to) = (from.map(|from| self.resolve_version_alias(from)), self.resolve_version_alias(to));
        format!("{}--{}{to}.sql", self.name, from.map_or(String::new(), |from| format!("{from}--")))
    }

    /// Returns a script's text, without the `\echo` lines meant for psql.
    pub(super) fn read_script(&self, name: &str, control: &ControlParameters) -> PgResult<String> {
        let file = match &self.source {
            ExtensionSource::Declared(built) => return Ok(built.post_install_script()),
            ExtensionSource::Script(built) => return Ok(built.script_for_file(name).into()),
            ExtensionSource::Directory(directory) => directory.join(name),
        };
        let bytes = std::fs::read(&file).map_err(|error| read_error(&file, &error))?;
        let text = control
            .encoding
            .unwrap_or(redoubt_functions::Encoding::UTF8)
            .check_supported()?
            .decode(&bytes)?;
        let lines =
            text.split_inclusive('\n').map(|line| if line.starts_with("\\echo") { "\n" } else { line });
        let mut text: String = lines.collect();
        if let Some(module) = &control.module_pathname {
            text = text.replace("MODULE_PATHNAME", module);
        }
        if let Some(library) =
            referenced_libraries(&text).find(|library| !is_available_to_extensions(library))
        {
            let detail = format!("It needs the shared library \"{library}\", and none can be loaded.");
            return Err(not_available_error(&self.name).detail(detail));
        }
        Ok(text)
    }

    /// Builds the error for a version that no sequence of scripts reaches.
    pub(super) fn no_path_error(&self, from: Option<&str>, to: &str) -> PgError {
        let name = &self.name;
        let message = match (&self.source, from) {
            (ExtensionSource::Directory(_), Some(from)) => {
                format!("extension \"{name}\" has no update path from version \"{from}\" to version \"{to}\"")
            }
            (ExtensionSource::Directory(_), None) => {
                format!(
                    "extension \"{name}\" has no installation script nor update path for version \"{to}\""
                )
            }
            _ => {
                let built = self.control.default_version.as_deref().unwrap_or_default();
                return PgError::unsupported(format!("version \"{to}\" of extension \"{name}\""))
                    .hint(format!("Version \"{built}\" is available."));
            }
        };
        PgError::new(code::INVALID_PARAMETER_VALUE, message)
    }
}

fn find_built_in(name: &str) -> PgResult<Option<(ControlParameters, ExtensionSource)>> {
    if let Some(found) = SCRIPTED_EXTENSIONS.iter().find(|one| one.name == name) {
        let control =
            ControlParameters::DEFAULT.apply_file(found.control_file, name, ControlFileKind::Primary)?;
        return Ok(Some((control, ExtensionSource::Script(found))));
    }
    Ok(Extension::by_name(name).map(|found| {
        let control = ControlParameters {
            default_version: Some(found.version.into()),
            comment: Some(found.comment.into()),
            relocatable: found.post_install_script().is_empty(),
            requires: found.required_extensions().iter().map(ToString::to_string).collect(),
            trusted: found.trusted,
            ..ControlParameters::DEFAULT
        };
        (control, ExtensionSource::Declared(found))
    }))
}

/// Returns the libraries that a script names in `AS '$libdir/NAME'` clauses.
fn referenced_libraries(script: &str) -> impl Iterator<Item = &str> {
    script.match_indices("'$libdir/").filter_map(|(at, _)| {
        let line = script[..at].trim_end().lines().next_back()?;
        let is_body = !line.contains("--") && line.split_whitespace().next_back()?.eq_ignore_ascii_case("as");
        script[at + 1..].split('\'').next().filter(|_| is_body)
    })
}

fn search_directories(tx: Transaction<'_>) -> PgResult<Vec<PathBuf>> {
    for parameter in [Parameter::ExtensionPath, Parameter::ExtensionControlPath] {
        use SettingSource::{CommandLine, ConfigurationFile, Default};
        if !matches!(
            tx.settings.borrow().pg_settings_values(parameter).2,
            Default | ConfigurationFile | CommandLine
        ) {
            BranchMode::forbid("look for extensions outside the server's configured directories")?;
        }
    }
    let (path, home) =
        (tx.settings.text(Parameter::ExtensionPath), tx.settings.text(Parameter::DataDirectory));
    let (home, mut found) = (Path::new(&*home), Vec::new());
    for top in tx.settings.text(Parameter::ExtensionControlPath).split(':') {
        match top {
            "" | "$system" => {
                found.extend(path.split(':').filter(|part| !part.is_empty()).map(|part| home.join(part)))
            }
            _ => found.push(home.join(top).join("extension")),
        }
    }
    Ok(found)
}

/// Returns the names of the files in a directory that end in `suffix`, with the suffix removed.
fn file_stems(directory: &Path, suffix: &str) -> PgResult<Vec<String>> {
    let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = none_if_not_found(directory, entries)?.unwrap_or_default();
    Ok(entries
        .iter()
        .filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(suffix)?.into()))
        .collect())
}

fn read_control(
    base: ControlParameters,
    file: &Path,
    kind: ControlFileKind,
) -> PgResult<Option<ControlParameters>> {
    let bytes = none_if_not_found(file, std::fs::read(file))?;
    bytes
        .map(|bytes| base.apply_file(&String::from_utf8_lossy(&bytes), &file.to_string_lossy(), kind))
        .transpose()
}

fn none_if_not_found<T>(path: &Path, result: io::Result<T>) -> PgResult<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(|error| read_error(path, &error)),
    }
}

fn read_error(path: &Path, error: &io::Error) -> PgError {
    PgError::new(code::IO_ERROR, format!("could not read \"{}\": {error}", path.display()))
}

fn not_available_error(name: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, format!("extension \"{name}\" is not available"))
        .hint("The view pg_available_extensions lists those that are.")
}

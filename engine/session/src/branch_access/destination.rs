//! Finds the branch or the moment that a startup packet names, by a suffix or an option.

use crate::instance::Instance;
use crate::login::read_shared_catalogs;
use crate::startup_options::split_options;
use redoubt_catalog::ddl::truncate_name;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Env, PlainEnv, find_builtin_by_prosrc, io, timestamp, types};
use redoubt_page::Lsn;
use redoubt_statement::branches::BranchPoint;
use redoubt_statement::settings::{Parameter, Settings};

/// Where a client wants its session, if not on the server that it has connected to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The branch with this name.
    Branch(String),
    /// The moment with this time or LSN. The text is parsed only after authentication.
    Moment(String),
}

impl Destination {
    /// Splits `app@pr-42`. Returns `None` if what follows the last `@` can be neither a branch nor a moment, as in an
    /// email address.
    fn split_suffix(name: &str) -> Option<(&str, Self)> {
        let (base, suffix) =
            name.rsplit_once('@').filter(|(base, suffix)| !base.is_empty() && !suffix.is_empty())?;
        if suffix.contains([':', '/', ' ']) {
            return Some((base, Self::Moment(suffix.into())));
        }
        let is_branch =
            suffix.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
        is_branch.then(|| (base, Self::Branch(suffix.into())))
    }

    fn from_option(name: &str, value: &str) -> Option<Self> {
        match Parameter::by_name(name)? {
            Parameter::Branch => Some(Self::Branch(value.into())),
            Parameter::AsOf => Some(Self::Moment(value.into())),
            _ => None,
        }
    }
}

/// Whether a startup parameter chooses the destination. The session does not treat it as a setting.
pub(crate) fn is_destination_option(name: &str) -> bool {
    Destination::from_option(name, "").is_some()
}

impl Instance {
    /// Returns the destination that startup parameters name. Leaves `user` and `database` as the catalogs know them:
    /// without the suffix, and truncated. The result does not depend on which branches exist.
    ///
    /// # Errors
    /// `0A000` if the parameters name a branch and a moment, and `08004` for any other destinations that differ. Also
    /// fails if the catalogs cannot be read.
    pub fn take_destination(&self, parameters: &mut [(String, String)]) -> PgResult<Option<Destination>> {
        let mut named = Vec::new();
        for (key, value) in parameters {
            match key.as_str() {
                "user" | "database" => {
                    // The suffix goes first, because truncating it would lead to another branch, or to the parent.
                    let whole = truncate_name(value);
                    if let Some((base, destination)) = Destination::split_suffix(value)
                        && !(whole.len() > base.len() && self.has_role_or_database(key == "user", whole)?)
                    {
                        value.truncate(base.len());
                        named.push(destination);
                    }
                    value.truncate(truncate_name(value).len());
                }
                "options" => {
                    // Invalid options fail the login after authentication.
                    let options = split_options(value).unwrap_or_default();
                    named.extend(
                        options.iter().filter_map(|(name, value)| Destination::from_option(name, value)),
                    );
                }
                name => named.extend(Destination::from_option(name, value)),
            }
        }
        named.sort_unstable();
        named.dedup();
        match named.as_slice() {
            [] | [_] => Ok(named.pop()),
            [Destination::Branch(_), Destination::Moment(_)] => {
                Err(PgError::unsupported("a session in the past of a branch")
                    .hint("Connect to the branch, and read its past with FOR SYSTEM_TIME AS OF."))
            }
            _ => Err(PgError::new(
                code::SQLSERVER_REJECTED_ESTABLISHMENT_OF_SQLCONNECTION,
                "the connection names more than one branch or moment",
            )),
        }
    }

    fn has_role_or_database(&self, is_role: bool, name: &str) -> PgResult<bool> {
        read_shared_catalogs(self, |catalog| {
            Ok(if is_role {
                catalog.role_by_name(name)?.is_some()
            } else {
                catalog.database_by_name(name)?.is_some()
            })
        })
    }
}

/// Parses the LSN or the time of a [`Destination::Moment`].
pub(super) fn parse_moment(text: &str, settings: &Settings) -> PgResult<BranchPoint> {
    match redoubt_sql::replication::parse_lsn(text) {
        Some(lsn) => Ok(BranchPoint::Lsn(Lsn::new(lsn))),
        None => parse_time(text, settings).map(BranchPoint::Time),
    }
}

/// Parses a `timestamptz`, or an interval that ends in `ago`. Returns microseconds since 2000-01-01.
///
/// # Errors
/// Fails as the input function of the type does.
pub fn parse_time(text: &str, settings: &Settings) -> PgResult<i64> {
    let env = PlainEnv::new((**settings.formats()).clone(), timestamp::now_us());
    if text.trim_end().to_ascii_lowercase().ends_with(" ago") {
        return parse_time_from_now(text, settings);
    }
    microseconds(&io::input(types::TIMESTAMPTZ, -1, text, &env)?)
}

/// Parses an interval, and returns the time that is so far from now, in microseconds since 2000-01-01.
///
/// # Errors
/// Fails as the input function of the type does.
pub fn parse_time_from_now(interval: &str, settings: &Settings) -> PgResult<i64> {
    let env = PlainEnv::new((**settings.formats()).clone(), timestamp::now_us());
    add_interval(&env, env.now_us, io::input(types::INTERVAL, -1, interval, &env)?)
}

/// Adds an interval to a time, in the environment's time zone.
pub(crate) fn add_interval(env: &dyn Env, time_us: i64, interval: Datum) -> PgResult<i64> {
    let add = find_builtin_by_prosrc("timestamptz_pl_interval").expect("the function is built in");
    microseconds(&add(&CallContext::new(env), &[Datum::TimestampTz(time_us), interval])?)
}

fn microseconds(time: &Datum) -> PgResult<i64> {
    match time {
        Datum::TimestampTz(time_us) => Ok(*time_us),
        _ => Err(PgError::internal("a time is not of type timestamptz")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suffixes_name_branches_and_moments() {
        let split = Destination::split_suffix;
        assert_eq!(split("app@pr-42"), Some(("app", Destination::Branch("pr-42".into()))));
        assert_eq!(
            split("ann@example.com@b_1"),
            Some(("ann@example.com", Destination::Branch("b_1".into())))
        );
        for moment in ["0/16B3748", "2027-01-05T14:30", "5 minutes ago"] {
            assert_eq!(split(&format!("app@{moment}")), Some(("app", Destination::Moment(moment.into()))));
        }
        for plain in ["app", "app@", "@pr-42", "ann@example.com"] {
            assert_eq!(split(plain), None, "{plain}");
        }
    }
}

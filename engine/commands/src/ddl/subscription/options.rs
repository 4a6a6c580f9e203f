//! The WITH options of CREATE and ALTER SUBSCRIPTION.

use crate::options::option_boolean;
use redoubt_catalog::rows::PgSubscription;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::DefElem;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

pub(super) struct SubscriptionOptions<'a>(&'a [DefElem]);

impl<'a> SubscriptionOptions<'a> {
    pub(super) fn read(options: &'a [DefElem], known: &[&str]) -> PgResult<Self> {
        for (at, option) in options.iter().enumerate() {
            if !known.contains(&option.name.as_str()) {
                return Err(syntax_error(format!(
                    "unrecognized subscription parameter: \"{}\"",
                    option.name.name
                )));
            }
            if SubscriptionOptions(&options[..at]).find(option.name.as_str()).is_some() {
                return Err(syntax_error("conflicting or redundant options".into()).at(Some(option.pos)));
            }
        }
        Ok(SubscriptionOptions(options))
    }

    pub(super) fn flag(&self, name: &str) -> PgResult<Option<bool>> {
        self.find(name).map(option_boolean).transpose()
    }

    pub(super) fn text(&self, name: &str) -> PgResult<Option<String>> {
        self.find(name)
            .map(|option| {
                option.value_text().ok_or_else(|| syntax_error(format!("{name} requires a parameter")))
            })
            .transpose()
    }

    /// Whether CREATE SUBSCRIPTION should perform the action that the option `name` controls, such as `create_slot`.
    /// Each such action needs a connection. `lacks_slot` says that the action also needs a replication slot, and that
    /// the subscription has none.
    pub(super) fn resolve_option_needing_connection(&self, name: &str, lacks_slot: bool) -> PgResult<bool> {
        let excluded =
            |by| Err(syntax_error(format!("{by} and {name} = true are mutually exclusive options")));
        match (self.flag(name)?, self.flag("connect")? != Some(false)) {
            (Some(true), false) => excluded("connect = false"),
            (Some(true), true) if lacks_slot => excluded("slot_name = NONE"),
            (None, true) if lacks_slot => {
                Err(syntax_error(format!("subscription with slot_name = NONE must also set {name} = false")))
            }
            (given, connects) => Ok(given.unwrap_or(connects)),
        }
    }

    /// Copies the options that ALTER SUBSCRIPTION can set into `row`.
    pub(super) fn apply_to_row(&self, tx: Transaction<'_>, row: &mut PgSubscription) -> PgResult<()> {
        for (name, field) in [
            ("binary", &mut row.subbinary),
            ("disable_on_error", &mut row.subdisableonerr),
            ("password_required", &mut row.subpasswordrequired),
            ("run_as_owner", &mut row.subrunasowner),
            ("failover", &mut row.subfailover),
        ] {
            *field = self.flag(name)?.unwrap_or(*field);
        }
        row.substream = self.find("streaming").map_or(Ok(row.substream), parse_streaming_option)?;
        if let Some(is_on) = self.flag("two_phase")? {
            row.subtwophasestate = if is_on { 'p' } else { 'd' };
        }
        if let Some(origin) = self.text("origin")? {
            redoubt_sql::replication::requests_local_changes_only(&origin)?;
            row.suborigin = origin.into();
        }
        match self.text("slot_name")?.as_deref() {
            None => {}
            Some("none") if row.subenabled => {
                return Err(super::prerequisite_error(
                    "cannot set slot_name = NONE for enabled subscription",
                ));
            }
            Some("none") => row.subslotname = None,
            Some(name) => {
                row.subslotname =
                    redoubt_sql::replication::check_slot_name(name).map(|()| Some(name.into()))?
            }
        }
        if let Some(level) = self.text("synchronous_commit")? {
            tx.settings.restore_after_function_call(tx.settings.set_for_function_call(
                "synchronous_commit",
                &level,
                true,
            )?);
            row.subsynccommit = level.into();
        }
        Ok(())
    }

    fn find(&self, name: &str) -> Option<&DefElem> {
        self.0.iter().find(|option| option.name.as_str() == name)
    }
}

fn parse_streaming_option(option: &DefElem) -> PgResult<char> {
    match option_boolean(option) {
        Ok(is_on) => Ok(if is_on { 't' } else { 'f' }),
        Err(error) if !Behavior::ParallelStreaming.is_enabled() => Err(error),
        Err(_) if option.value_text().is_some_and(|text| text.eq_ignore_ascii_case("parallel")) => Ok('p'),
        Err(_) => Err(syntax_error("streaming requires a Boolean value or \"parallel\"".into())),
    }
}

fn syntax_error(message: String) -> PgError {
    PgError::new(code::SYNTAX_ERROR, message)
}

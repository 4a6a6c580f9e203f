//! CREATE, ALTER and DROP SUBSCRIPTION.

use crate::cursor::Cursor;
use crate::tree::{Ident, ObjectStatement, SubscriptionAction as Action, UtilityStatement};
use redoubt_error::PgResult;

impl Cursor<'_> {
    pub(super) fn parse_create_subscription(&mut self) -> PgResult<UtilityStatement> {
        self.expect("subscription")?;
        let name = self.parse_col_id()?;
        self.expect("connection")?;
        let connection = self.parse_string()?;
        self.expect("publication")?;
        let publications = self.parse_comma_list(Self::parse_col_id)?;
        Ok(self.parse_subscription_options(name, Action::Create { connection, publications })?.into())
    }

    pub(super) fn parse_alter_subscription(&mut self, name: Ident) -> PgResult<ObjectStatement> {
        let action = if self.eat_phrase_if_started(&["refresh", "publication"])? {
            Action::Refresh
        } else if self.at_nth(1, "publication") {
            let action = self.parse_add_set_or_drop()?;
            self.advance();
            Action::Publications(action, self.parse_comma_list(Self::parse_col_id)?)
        } else {
            match self.expect_one_of(&["connection", "set", "skip", "enable", "disable"])? {
                "connection" => Action::Connection(self.parse_string()?),
                "set" => Action::Set,
                "skip" => Action::Skip,
                word => Action::Enable(word == "enable"),
            }
        };
        self.parse_subscription_options(name, action)
    }

    pub(super) fn parse_drop_subscription(&mut self) -> PgResult<UtilityStatement> {
        self.expect("subscription")?;
        let (if_exists, name) = (self.parse_if_exists()?, self.parse_col_id()?);
        // Nothing depends on a subscription.
        self.parse_drop_behavior();
        Ok(self.parse_subscription_options(name, Action::Drop { if_exists })?.into())
    }

    fn parse_subscription_options(&mut self, name: Ident, action: Action) -> PgResult<ObjectStatement> {
        let options = match action {
            Action::Set | Action::Skip => self.parse_definition_list()?,
            Action::Create { .. } | Action::Refresh | Action::Publications(..) if self.eat("with") => {
                self.parse_definition_list()?
            }
            _ => Vec::new(),
        };
        Ok(ObjectStatement::Subscription { name, action, options })
    }
}

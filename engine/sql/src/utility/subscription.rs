//! CREATE, ALTER and DROP SUBSCRIPTION.

use crate::cursor::Cursor;
use crate::tree::{Ident, ObjectStatement, SubscriptionAction as Action, UtilityStatement};
use redoubt_error::PgResult;

impl Cursor<'_> {
    pub(super) fn create_subscription(&mut self) -> PgResult<UtilityStatement> {
        self.expect("subscription")?;
        let name = self.col_id()?;
        self.expect("connection")?;
        let connection = self.string()?;
        self.expect("publication")?;
        let publications = self.comma_list(Self::col_id)?;
        Ok(self.subscription(name, Action::Create { connection, publications })?.into())
    }

    pub(super) fn alter_subscription(&mut self, name: Ident) -> PgResult<ObjectStatement> {
        let action = if self.eat_phrase(&["refresh", "publication"])? {
            Action::Refresh
        } else if self.at_nth(1, "publication") {
            let action = self.list_action()?;
            self.advance();
            Action::Publications(action, self.comma_list(Self::col_id)?)
        } else {
            match self.expect_one(&["connection", "set", "skip", "enable", "disable"])? {
                "connection" => Action::Connection(self.string()?),
                "set" => Action::Set,
                "skip" => Action::Skip,
                word => Action::Enable(word == "enable"),
            }
        };
        self.subscription(name, action)
    }

    pub(super) fn drop_subscription(&mut self) -> PgResult<UtilityStatement> {
        self.expect("subscription")?;
        let (if_exists, name) = (self.if_exists()?, self.col_id()?);
        // Nothing depends on a subscription.
        self.drop_behavior();
        Ok(self.subscription(name, Action::Drop { if_exists })?.into())
    }

    fn subscription(&mut self, name: Ident, action: Action) -> PgResult<ObjectStatement> {
        let options = match action {
            Action::Set | Action::Skip => self.definition()?,
            Action::Create { .. } | Action::Refresh | Action::Publications(..) if self.eat("with") => {
                self.definition()?
            }
            _ => Vec::new(),
        };
        Ok(ObjectStatement::Subscription { name, action, options })
    }
}

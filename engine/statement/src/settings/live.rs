//! The settings of a running session.

use super::{BeforeCall, Parameter, Settings};
use redoubt_error::PgResult;
use redoubt_functions::Settings as FormatSettings;
use std::cell::{Ref, RefCell};
use std::sync::Arc;

/// Settings that statements inside of functions may change while their callers run. What is read of them is a copy,
/// or borrowed for a moment: nothing may be called meanwhile that sets something.
#[derive(Debug)]
pub struct SessionSettings(RefCell<Settings>);

impl SessionSettings {
    /// Those that a session starts with.
    pub fn new(settings: Settings) -> Self {
        SessionSettings(RefCell::new(settings))
    }

    /// All of them, to be read.
    #[inline]
    pub fn borrow(&self) -> Ref<'_, Settings> {
        self.0.borrow()
    }

    /// All of them, to be changed while no statement runs.
    pub fn get_mut(&mut self) -> &mut Settings {
        self.0.get_mut()
    }

    /// [`Settings::bool`].
    #[inline]
    pub fn bool(&self, parameter: Parameter) -> bool {
        self.0.borrow().bool(parameter)
    }

    /// [`Settings::int`].
    #[inline]
    pub fn int(&self, parameter: Parameter) -> i64 {
        self.0.borrow().int(parameter)
    }

    /// [`Settings::real`].
    pub fn real(&self, parameter: Parameter) -> f64 {
        self.0.borrow().real(parameter)
    }

    /// [`Settings::text`].
    #[inline]
    pub fn text(&self, parameter: Parameter) -> Ref<'_, str> {
        Ref::map(self.0.borrow(), |settings| settings.text(parameter))
    }

    /// [`Settings::formats`].
    pub fn formats(&self) -> Arc<FormatSettings> {
        self.0.borrow().formats().clone()
    }

    /// [`Settings::search_path`].
    pub fn search_path(&self) -> Arc<[String]> {
        self.0.borrow().search_path().clone()
    }

    /// [`Settings::show`].
    ///
    /// # Errors
    /// `42704` for a name nobody knows.
    pub fn show(&self, name: &str) -> PgResult<String> {
        self.0.borrow().show(name)
    }

    /// [`Settings::check_may_set`].
    ///
    /// # Errors
    /// Those of it.
    pub fn check_may_set(&self, name: &str, superuser: bool) -> PgResult<()> {
        self.0.borrow().check_may_set(name, superuser)
    }

    /// [`Settings::set`].
    ///
    /// # Errors
    /// Those of it.
    pub fn set(
        &self,
        name: &str,
        text: Option<&str>,
        local: bool,
        level: u32,
        superuser: bool,
    ) -> PgResult<()> {
        self.0.borrow_mut().set(name, text, local, level, superuser)
    }

    /// [`Settings::set_for_call`].
    ///
    /// # Errors
    /// Those of it.
    pub fn set_for_call(&self, name: &str, text: &str, superuser: bool) -> PgResult<BeforeCall> {
        self.0.borrow_mut().set_for_call(name, text, superuser)
    }

    /// [`Settings::end_call`].
    pub fn end_call(&self, before: BeforeCall) {
        self.0.borrow_mut().end_call(before);
    }

    /// [`Settings::changes`].
    #[inline]
    pub fn changes(&self) -> usize {
        self.0.borrow().changes()
    }

    /// [`Settings::undo_since`].
    pub fn undo_since(&self, changes: usize) -> bool {
        self.0.borrow_mut().undo_since(changes)
    }

    /// Makes every plan of the session out of date, as a new combination of settings does.
    pub(crate) fn invalidate_plans(&self) {
        self.0.borrow_mut().refresh_base();
    }

    /// Forgets a custom parameter.
    pub(crate) fn remove_custom(&self, name: &str) {
        self.0.borrow_mut().custom.remove(name);
    }

    /// [`Settings::set_fact`].
    pub fn set_fact(&self, parameter: Parameter, text: &str) {
        self.0.borrow_mut().set_fact(parameter, text);
    }

    /// [`Settings::reset_all`].
    pub fn reset_all(&self, level: u32, kept: &[Parameter]) {
        self.0.borrow_mut().reset_all(level, kept);
    }

    /// [`Settings::end_level`].
    pub fn end_level(&self, level: u32, commit: bool) {
        self.0.borrow_mut().end_level(level, commit);
    }

    /// [`Settings::adopt`].
    pub fn adopt(&self, new: &Settings) -> Vec<&'static str> {
        self.0.borrow_mut().adopt(new)
    }

    /// [`Settings::all_reports`].
    pub fn all_reports(&self) -> Vec<(&'static str, String)> {
        self.0.borrow().all_reports()
    }

    /// [`Settings::take_reports`].
    pub fn take_reports(&self) -> Vec<(&'static str, String)> {
        self.0.borrow_mut().take_reports()
    }
}

//! The settings of a running session.

use super::{Parameter, SavedSetting, Settings};
use redoubt_error::PgResult;
use redoubt_functions::Settings as FormatSettings;
use std::cell::{Ref, RefCell};
use std::sync::Arc;

/// A session's settings with interior mutability, because a statement inside a function may change them while its
/// caller runs. Values are copied or borrowed only briefly; nothing that changes a setting may be called during a
/// borrow.
#[derive(Debug)]
pub struct SessionSettings(RefCell<Settings>);

impl SessionSettings {
    /// Wraps the settings that a session starts with.
    pub fn new(settings: Settings) -> Self {
        SessionSettings(RefCell::new(settings))
    }

    /// Borrows the settings for reading.
    #[inline]
    pub fn borrow(&self) -> Ref<'_, Settings> {
        self.0.borrow()
    }

    /// Borrows the settings mutably. Only possible while no statement is running.
    pub fn get_mut(&mut self) -> &mut Settings {
        self.0.get_mut()
    }

    /// Returns the value of a Boolean parameter. See [`Settings::bool`].
    #[inline]
    pub fn bool(&self, parameter: Parameter) -> bool {
        self.0.borrow().bool(parameter)
    }

    /// Returns the value of an integer parameter. See [`Settings::int`].
    #[inline]
    pub fn int(&self, parameter: Parameter) -> i64 {
        self.0.borrow().int(parameter)
    }

    /// Returns the value of a floating-point parameter. See [`Settings::real`].
    pub fn real(&self, parameter: Parameter) -> f64 {
        self.0.borrow().real(parameter)
    }

    /// Returns the value of a text or enum parameter. See [`Settings::text`].
    #[inline]
    pub fn text(&self, parameter: Parameter) -> Ref<'_, str> {
        Ref::map(self.0.borrow(), |settings| settings.text(parameter))
    }

    /// Returns the format settings. See [`Settings::formats`].
    pub fn formats(&self) -> Arc<FormatSettings> {
        self.0.borrow().formats().clone()
    }

    /// Returns the schemas of `search_path`. See [`Settings::search_path`].
    pub fn search_path(&self) -> Arc<[String]> {
        self.0.borrow().search_path().clone()
    }

    /// Returns the text that `SHOW` prints. See [`Settings::show`].
    ///
    /// # Errors
    /// `42704` for an unknown name.
    pub fn show(&self, name: &str) -> PgResult<String> {
        self.0.borrow().show(name)
    }

    /// Checks that the user may set the named parameter.
    ///
    /// # Errors
    /// Same as [`Settings::check_may_set`].
    pub fn check_may_set(&self, name: &str, superuser: bool) -> PgResult<()> {
        self.0.borrow().check_may_set(name, superuser)
    }

    /// Implements SET or SET LOCAL.
    ///
    /// # Errors
    /// Same as [`Settings::set`].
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

    /// Sets a parameter for the duration of a call.
    ///
    /// # Errors
    /// Same as [`Settings::set_for_function_call`].
    pub fn set_for_function_call(&self, name: &str, text: &str, superuser: bool) -> PgResult<SavedSetting> {
        self.0.borrow_mut().set_for_function_call(name, text, superuser)
    }

    /// Restores a parameter at the end of a call. See [`Settings::restore_after_function_call`].
    pub fn restore_after_function_call(&self, before: SavedSetting) {
        self.0.borrow_mut().restore_after_function_call(before);
    }

    /// Returns the number of changes on the undo stack. See [`Settings::undo_len`].
    #[inline]
    pub fn undo_stack_len(&self) -> usize {
        self.0.borrow().undo_len()
    }

    /// Undoes the setting changes on the undo stack, except for the oldest `changes` entries. See
    /// [`Settings::undo_changes_after`].
    pub fn undo_changes_after(&self, changes: usize) -> bool {
        self.0.borrow_mut().undo_changes_after(changes)
    }

    /// Invalidates all of the session's cached plans, as changing a setting would.
    pub(crate) fn invalidate_plans(&self) {
        self.0.borrow_mut().refresh_after_base_change();
    }

    /// Removes a custom parameter.
    pub(crate) fn remove_custom(&self, name: &str) {
        self.0.borrow_mut().custom_values.remove(name);
    }

    /// Sets a parameter that reflects session state. See [`Settings::set_internal`].
    pub fn set_internal(&self, parameter: Parameter, text: &str) {
        self.0.borrow_mut().set_internal(parameter, text);
    }

    /// Implements RESET ALL. See [`Settings::reset_all`].
    pub fn reset_all(&self, level: u32, kept: &[Parameter]) {
        self.0.borrow_mut().reset_all(level, kept);
    }

    /// Ends a transaction nesting level. See [`Settings::end_nesting_level`].
    pub fn end_nesting_level(&self, level: u32, commit: bool) {
        self.0.borrow_mut().end_nesting_level(level, commit);
    }

    /// Applies a reloaded configuration. See [`Settings::apply_reload`].
    pub fn apply_reload(&self, new: &Settings) -> Vec<&'static str> {
        self.0.borrow_mut().apply_reload(new)
    }

    /// Returns all parameters that are reported to the client. See [`Settings::all_reported_settings`].
    pub fn current_reported_settings(&self) -> Vec<(&'static str, String)> {
        self.0.borrow().all_reported_settings()
    }

    /// Returns the reported parameters that have changed. See [`Settings::take_changed_reported_settings`].
    pub fn take_changed_reported_settings(&self) -> Vec<(&'static str, String)> {
        self.0.borrow_mut().take_changed_reported_settings()
    }
}

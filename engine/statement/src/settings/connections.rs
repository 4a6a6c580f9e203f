//! The connections that are reserved for privileged roles.

use super::{Parameter, Settings};

impl Settings {
    /// Returns how many connections are reserved for superusers, and how many more for members of
    /// `pg_use_reserved_connections`. One always remains for ordinary roles. PostgreSQL refuses to start with settings
    /// that leave none, but earlier releases accepted them, so a directory may have them stored.
    pub fn reserved_connection_counts(&self) -> [i64; 2] {
        let [for_superusers, for_members] = self.configured_reserves();
        let most = self.int(Parameter::MaxConnections) - 1;
        [for_superusers.min(most), for_members.min((most - for_superusers).max(0))]
    }

    /// Whether fewer connections are reserved than the settings ask for.
    pub fn has_too_many_reserved_connections(&self) -> bool {
        self.reserved_connection_counts() != self.configured_reserves()
    }

    fn configured_reserves(&self) -> [i64; 2] {
        [Parameter::SuperuserReservedConnections, Parameter::ReservedConnections]
            .map(|parameter| if parameter.exists() { self.int(parameter) } else { 0 })
    }
}

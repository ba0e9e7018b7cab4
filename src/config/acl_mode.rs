//! The three ACL settings that belong to the cluster, and what one agent's configuration says about them.

use super::{AclSettings, DefaultPolicy};
use serde::{Deserialize, Serialize};

/// A setting of the ACL mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclSwitch {
    /// `acl.enabled`.
    Enabled,
    /// `acl.default_policy`. Its strict value is `deny`.
    Deny,
    /// `acl.enable_key_list_policy`.
    KeyList,
}

impl AclSwitch {
    /// All of them, in the order of an array that has a value for each.
    pub const ALL: [AclSwitch; 3] = [AclSwitch::Enabled, AclSwitch::Deny, AclSwitch::KeyList];

    /// The line of a configuration file that states the loose value.
    pub const fn loose_setting(self) -> &'static str {
        match self {
            AclSwitch::Enabled => "acl.enabled = false",
            AclSwitch::Deny => "acl.default_policy = \"allow\"",
            AclSwitch::KeyList => "acl.enable_key_list_policy = false",
        }
    }
}

/// Which switches are strict. The default is an open cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclMode([bool; 3]);

impl AclMode {
    /// The mode with the switches for which `is_strict` holds.
    pub fn from_fn(is_strict: impl FnMut(AclSwitch) -> bool) -> AclMode {
        AclMode(AclSwitch::ALL.map(is_strict))
    }

    /// Whether `switch` has its strict value.
    pub const fn is_strict(self, switch: AclSwitch) -> bool {
        self.0[switch as usize]
    }
}

/// What a configuration says about one switch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AclStance {
    /// It enforces the strict value.
    Strict,
    /// It states the loose value.
    Loose,
    /// It lacks the key.
    #[default]
    Missing,
}

impl AclSettings {
    /// The mode that these settings enforce.
    pub fn mode(&self) -> AclMode {
        AclMode::from_fn(|switch| match switch {
            AclSwitch::Enabled => self.enabled,
            AclSwitch::Deny => self.enabled && self.default_policy == DefaultPolicy::Deny,
            AclSwitch::KeyList => self.enabled && self.key_list_policy,
        })
    }

    /// What these settings say about `switch`. `enabled = false` states the loose value of all three.
    pub fn stance(&self, switch: AclSwitch) -> AclStance {
        let is_stated = |switch: AclSwitch| self.stated_loose[switch as usize];

        if self.mode().is_strict(switch) {
            AclStance::Strict
        } else if is_stated(switch) || is_stated(AclSwitch::Enabled) {
            AclStance::Loose
        } else {
            AclStance::Missing
        }
    }

    /// These settings, with the strict value of each switch that `mode` has.
    pub fn at_least(&self, mode: AclMode) -> AclSettings {
        let mut settings = self.clone();
        settings.enabled |= mode != AclMode::default();
        settings.key_list_policy |= mode.is_strict(AclSwitch::KeyList);
        if mode.is_strict(AclSwitch::Deny) {
            settings.default_policy = DefaultPolicy::Deny;
        }
        settings
    }
}

//! The serde form of a config that cannot derive it.

/// Declares the fields of a config's file. The calling crate must depend on `serde`.
///
/// # A config with a constructor
///
/// This form implements `Serialize` and `Deserialize`. The arguments of `new` are required. A listed field
/// that is missing or null has the value that `new` gives it, and so has a field in the optional list
/// `except`, which is never saved. A `with` module of a listed field handles an `Option` of the field's type.
///
/// ```text
/// serde_config! {
///     Config::new(node: NodeId) except { strategy } {
///         #[serde(with = "duration::option")]
///         idle: Duration,
///     }
/// }
/// ```
///
/// # A struct that mirrors a config
///
/// Use this form if the config belongs to another crate, or if its file has fields that the config lacks. It
/// declares a struct with the fields in the optional list `extra`, followed by the listed fields.
/// `from_config` copies the listed fields out of a config, and gives the extra fields their `Default`.
/// `copy_to` copies the listed fields into a config.
///
/// `except` is the rest of a pattern that matches the config. Name each unlisted field there, so that a new
/// field cannot be forgotten. For a config of another crate, write `..`.
///
/// ```text
/// serde_config! {
///     #[derive(Deserialize)]
///     struct File for Config except { addresses: _ } extra { members: Option<Vec<Member>>, } {
///         #[serde(with = "duration")]
///         idle: Duration,
///     }
/// }
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! serde_config {
    (
        $(#[$attribute:meta])*
        struct $mirror:ident for $($config:ident)::+
        except { $($unlisted:tt)* }
        $(extra { $($extra:ident: $extra_type:ty,)* })?
        { $($(#[$with:meta])* $field:ident: $type:ty,)* }
    ) => {
        $(#[$attribute])*
        struct $mirror {
            $($($extra: $extra_type,)*)?
            $($(#[$with])* $field: $type,)*
        }

        impl $mirror {
            fn from_config(config: &$($config)::+) -> Self {
                let $($config)::+ { $($field,)* $($unlisted)* } = config;
                Self { $($($extra: Default::default(),)*)? $($field: Clone::clone($field),)* }
            }

            fn copy_to(&self, config: &mut $($config)::+) {
                $(Clone::clone_from(&mut config.$field, &self.$field);)*
            }
        }
    };
    (
        $config:ident::new($($required:ident: $argument:ty),*)
        $(except { $($unlisted:ident),* })?
        { $($(#[$with:meta])* $field:ident: $type:ty,)* }
    ) => {
        #[derive(serde::Deserialize, serde::Serialize)]
        #[serde(rename = "Config", deny_unknown_fields)]
        struct Fields {
            $($required: $argument,)*
            $(#[serde(default)] $(#[$with])* $field: Option<$type>,)*
        }

        $($(#[doc = concat!("`", stringify!($unlisted), "` is left out.")])*)?
        impl serde::Serialize for $config {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                // The pattern is exhaustive, so that a new field cannot be forgotten.
                let Self { $($required,)* $($($unlisted: _,)*)? $($field,)* } = self.clone();
                serde::Serialize::serialize(&Fields { $($required,)* $($field: Some($field),)* }, serializer)
            }
        }

        /// The arguments of [`new`](Self::new) are required, other fields have its defaults, and an unknown
        /// field is an error. Durations are text such as `"250ms"`.
        impl<'de> serde::Deserialize<'de> for $config {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let fields: Fields = serde::Deserialize::deserialize(deserializer)?;
                let defaults = Self::new($(fields.$required),*);
                Ok(Self { $($field: fields.$field.unwrap_or(defaults.$field),)* ..defaults })
            }
        }
    };
}

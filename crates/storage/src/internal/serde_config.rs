//! Loads and saves the leader styles' configs.

/// Implements `Serialize` and `Deserialize` for a config. The arguments of its `new` are required, and the other fields
/// default to what `new` returns.
#[doc(hidden)]
#[macro_export]
macro_rules! serde_config {
    ($config:ident::new($($required:ident: $argument:ty),*) { $($(#[$with:meta])* $field:ident: $type:ty,)* }) => {
        #[derive(serde::Deserialize, serde::Serialize)]
        #[serde(rename = "Config", deny_unknown_fields)]
        struct Fields {
            $($required: $argument,)*
            $(#[serde(default)] $(#[$with])* $field: Option<$type>,)*
        }

        impl serde::Serialize for $config {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let Self { $($required,)* $($field,)* } = self.clone();
                serde::Serialize::serialize(&Fields { $($required,)* $($field: Some($field),)* }, serializer)
            }
        }

        /// The arguments of [`new`](Self::new) are required, other fields have its defaults, and an unknown field is
        /// an error. Durations are text such as `"250ms"`.
        impl<'de> serde::Deserialize<'de> for $config {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let fields: Fields = serde::Deserialize::deserialize(deserializer)?;
                let defaults = Self::new($(fields.$required),*);
                Ok(Self { $($field: fields.$field.unwrap_or(defaults.$field),)* ..defaults })
            }
        }
    };
}

//! Lenient deserialization of values as Perl writes them: a number may be a string and a string a number, and either
//! may be null or missing.
//!
//! No value makes a response fail: a value of the wrong type counts as missing. Lists are read row by row and limited
//! in length, because the shortest row takes far more memory than it takes bytes in the response.

use std::fmt;
use std::marker::PhantomData;

use defib_formats::sanitize::replace_backticks;
use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// Maximum length of a list: enough for 10,000 guests with their hosts, storages and networks.
pub(super) const ROWS_MAX: usize = 32_768;

/// A string without backticks. A number is converted to a string.
#[derive(Clone, Debug, Default)]
pub(super) struct LenientString(pub(super) Option<String>);

/// An unsigned integer. A fraction is truncated.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LenientU64(pub(super) Option<u64>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LenientF64(pub(super) Option<f64>);

/// A boolean: 1 or 0, `true` or `false`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LenientBool(pub(super) Option<bool>);

/// Whether a key is present, whatever its value.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeyPresence(pub(super) bool);

impl LenientU64 {
    /// Returns `None` for exactly 0, which Proxmox writes for values that it has not measured.
    pub(super) fn nonzero(self) -> Option<u64> {
        self.0.filter(|number| *number > 0)
    }
}

impl LenientF64 {
    /// Returns `None` for exactly 0, which Proxmox writes for values that it has not measured.
    pub(super) fn nonzero(self) -> Option<f64> {
        self.0.filter(|number| *number != 0.0)
    }
}

/// Truncates a number to an integer. Returns `None` if it is negative or not finite.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "negative values are filtered out, and large values saturate"
)]
pub(super) fn truncate_to_u64(number: f64) -> Option<u64> {
    if number >= 0.0 && number.is_finite() { Some(number as u64) } else { None }
}

/// Any scalar value. Lists and maps count as missing.
enum LenientScalar {
    Missing,
    Integer(u64),
    Float(f64),
    Text(String),
}

impl<'de> Deserialize<'de> for LenientScalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LenientScalar, D::Error> {
        deserializer.deserialize_any(LenientScalarVisitor)
    }
}

struct LenientScalarVisitor;

impl<'de> Visitor<'de> for LenientScalarVisitor {
    type Value = LenientScalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<LenientScalar, E> {
        Ok(LenientScalar::Integer(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<LenientScalar, E> {
        Ok(LenientScalar::Integer(value))
    }

    /// A negative number counts as missing, because no metric is below 0.
    fn visit_i64<E: Error>(self, value: i64) -> Result<LenientScalar, E> {
        Ok(u64::try_from(value).map_or(LenientScalar::Missing, LenientScalar::Integer))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<LenientScalar, E> {
        Ok(LenientScalar::Float(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<LenientScalar, E> {
        Ok(LenientScalar::Text(value.to_owned()))
    }

    fn visit_unit<E: Error>(self) -> Result<LenientScalar, E> {
        Ok(LenientScalar::Missing)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<LenientScalar, A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(LenientScalar::Missing)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<LenientScalar, A::Error> {
        while entries.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(LenientScalar::Missing)
    }
}

impl<'de> Deserialize<'de> for LenientString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LenientString, D::Error> {
        Ok(LenientString(match LenientScalar::deserialize(deserializer)? {
            LenientScalar::Missing => None,
            LenientScalar::Integer(number) => Some(number.to_string()),
            LenientScalar::Float(number) => Some(number.to_string()),
            LenientScalar::Text(text) => Some(replace_backticks(&text)),
        }))
    }
}

impl<'de> Deserialize<'de> for LenientF64 {
    #[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes")]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LenientF64, D::Error> {
        let number = match LenientScalar::deserialize(deserializer)? {
            LenientScalar::Missing => None,
            LenientScalar::Integer(number) => Some(number as f64),
            LenientScalar::Float(number) => Some(number),
            LenientScalar::Text(text) => text.trim().parse().ok(),
        };
        Ok(LenientF64(number.filter(|number: &f64| number.is_finite())))
    }
}

impl<'de> Deserialize<'de> for LenientU64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LenientU64, D::Error> {
        Ok(LenientU64(match LenientScalar::deserialize(deserializer)? {
            LenientScalar::Missing => None,
            LenientScalar::Integer(number) => Some(number),
            LenientScalar::Float(number) => truncate_to_u64(number),
            LenientScalar::Text(text) => {
                text.trim().parse().ok().or_else(|| truncate_to_u64(text.trim().parse().ok()?))
            }
        }))
    }
}

impl<'de> Deserialize<'de> for LenientBool {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LenientBool, D::Error> {
        Ok(LenientBool(match LenientScalar::deserialize(deserializer)? {
            LenientScalar::Integer(number) => Some(number != 0),
            LenientScalar::Text(text) => match text.as_str() {
                "1" | "true" => Some(true),
                "" | "0" | "false" => Some(false),
                _ => None,
            },
            LenientScalar::Missing | LenientScalar::Float(_) => None,
        }))
    }
}

impl<'de> Deserialize<'de> for KeyPresence {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<KeyPresence, D::Error> {
        IgnoredAny::deserialize(deserializer).map(|_| KeyPresence(true))
    }
}

/// Passes each row of a list to `on_row`. Null is an empty list.
pub(super) fn deserialize_each_element<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    on_row: impl FnMut(T),
) -> Result<(), D::Error> {
    deserializer.deserialize_any(RowVisitor(on_row, PhantomData))
}

struct RowVisitor<F, T>(F, PhantomData<T>);

impl<'de, F: FnMut(T), T: Deserialize<'de>> Visitor<'de> for RowVisitor<F, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let mut rows = 0;
        while let Some(row) = items.next_element()? {
            rows += 1;
            if rows > ROWS_MAX {
                return Err(A::Error::custom(format_args!("more than {ROWS_MAX} rows")));
            }
            (self.0)(row);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: for<'de> Deserialize<'de>>(json: &str) -> T {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn parses_every_representation_of_a_value() {
        for (json, integer, number) in [
            ("8192", Some(8_192), Some(8_192.0)),
            ("\"8192\"", Some(8_192), Some(8_192.0)),
            ("1.5e3", Some(1_500), Some(1_500.0)),
            ("\" 7.29\"", Some(7), Some(7.29)),
            ("-1", None, None),
            ("true", Some(1), Some(1.0)),
            ("null", None, None),
            ("\"\"", None, None),
            ("\"nan\"", None, None),
            ("[1, [2]]", None, None),
            ("{\"a\": {\"b\": 1}}", None, None),
        ] {
            assert_eq!((parse::<LenientU64>(json).0, parse::<LenientF64>(json).0), (integer, number), "{json}");
        }
        assert_eq!(
            ["101", "\"cp1\"", "null", "{}"].map(|json| parse::<LenientString>(json).0.unwrap_or_default()),
            ["101", "cp1", "", ""]
        );
        assert_eq!(
            ["1", "\"0\"", "false", "\"maybe\"", "null"].map(|json| parse::<LenientBool>(json).0),
            [Some(true), Some(false), Some(false), None, None]
        );
        assert_eq!(
            (
                parse::<LenientU64>("0").nonzero(),
                parse::<LenientF64>("0").nonzero(),
                parse::<LenientF64>("0.5").nonzero()
            ),
            (None, None, Some(0.5))
        );
    }

    #[test]
    fn limits_list_length() {
        let count_rows = |json: &str| {
            let mut rows = 0;
            deserialize_each_element(&mut serde_json::Deserializer::from_str(json), |_: LenientU64| rows += 1)
                .map(|()| rows)
        };
        let list = |rows: usize| format!("[{}]", vec!["0"; rows].join(","));
        assert_eq!((count_rows(&list(ROWS_MAX)).unwrap(), count_rows("null").unwrap()), (ROWS_MAX, 0));
        let error = count_rows(&list(ROWS_MAX + 1)).unwrap_err().to_string();
        assert!(error.starts_with("more than 32768 rows"), "{error}");
    }

    #[test]
    fn strings_have_no_backticks() {
        assert_eq!(parse::<LenientString>("\"`qm destroy 101`\"").0.as_deref(), Some("'qm destroy 101'"));
    }
}

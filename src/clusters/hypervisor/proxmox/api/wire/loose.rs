//! Values as Perl writes them: a number may be a string and a string a number, and either may be null or missing.
//!
//! No value makes an answer fail: a value of the wrong kind counts as missing. A list is read row by row and has a
//! limit, because the shortest row takes far more memory here than bytes in the answer.

use std::fmt;
use std::marker::PhantomData;

use defib_base::sanitize::replace_backticks;
use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// The limit of a list: 10,000 guests, with their hosts, storages and networks.
pub(super) const ROWS_MAX: usize = 32_768;

/// A text, without backticks. A number becomes text.
#[derive(Clone, Debug, Default)]
pub(super) struct Text(pub(super) Option<String>);

/// A whole number of at least 0. A fraction is cut off.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Whole(pub(super) Option<u64>);

/// A number.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Number(pub(super) Option<f64>);

/// Yes or no: 1 or 0, `true` or `false`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flag(pub(super) Option<bool>);

/// Whether a key is present, whatever its value.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Present(pub(super) bool);

impl Whole {
    /// None if the value is exactly 0, because Proxmox writes 0 for figures that it has not measured.
    pub(super) fn measured(self) -> Option<u64> {
        self.0.filter(|number| *number > 0)
    }
}

impl Number {
    /// None if the value is exactly 0, because Proxmox writes 0 for figures that it has not measured.
    pub(super) fn measured(self) -> Option<f64> {
        self.0.filter(|number| *number != 0.0)
    }
}

/// A number of at least 0, without its fraction.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "what is below zero is left out, and what is too large is as large as can be"
)]
pub(super) fn whole(number: f64) -> Option<u64> {
    (number >= 0.0 && number.is_finite()).then_some(number as u64)
}

/// Any single value. Lists and maps count as nothing.
enum Scalar {
    Nothing,
    Whole(u64),
    Number(f64),
    Text(String),
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Scalar, D::Error> {
        from.deserialize_any(Any)
    }
}

struct Any;

impl<'de> Visitor<'de> for Any {
    type Value = Scalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Scalar, E> {
        Ok(Scalar::Whole(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Scalar, E> {
        Ok(Scalar::Whole(value))
    }

    /// A negative number counts as nothing, because no figure is below 0.
    fn visit_i64<E: Error>(self, value: i64) -> Result<Scalar, E> {
        Ok(u64::try_from(value).map_or(Scalar::Nothing, Scalar::Whole))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Scalar, E> {
        Ok(Scalar::Number(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Scalar, E> {
        Ok(Scalar::Text(value.to_owned()))
    }

    fn visit_unit<E: Error>(self) -> Result<Scalar, E> {
        Ok(Scalar::Nothing)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Scalar, A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Scalar::Nothing)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Scalar, A::Error> {
        while entries.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(Scalar::Nothing)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Text, D::Error> {
        Ok(Text(match Scalar::deserialize(from)? {
            Scalar::Nothing => None,
            Scalar::Whole(number) => Some(number.to_string()),
            Scalar::Number(number) => Some(number.to_string()),
            Scalar::Text(text) => Some(replace_backticks(&text)),
        }))
    }
}

impl<'de> Deserialize<'de> for Number {
    #[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes")]
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Number, D::Error> {
        let number = match Scalar::deserialize(from)? {
            Scalar::Nothing => None,
            Scalar::Whole(number) => Some(number as f64),
            Scalar::Number(number) => Some(number),
            Scalar::Text(text) => text.trim().parse().ok(),
        };
        Ok(Number(number.filter(|number: &f64| number.is_finite())))
    }
}

impl<'de> Deserialize<'de> for Whole {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Whole, D::Error> {
        Ok(Whole(match Scalar::deserialize(from)? {
            Scalar::Nothing => None,
            Scalar::Whole(number) => Some(number),
            Scalar::Number(number) => whole(number),
            Scalar::Text(text) => text.trim().parse().ok().or_else(|| whole(text.trim().parse().ok()?)),
        }))
    }
}

impl<'de> Deserialize<'de> for Flag {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Flag, D::Error> {
        Ok(Flag(match Scalar::deserialize(from)? {
            Scalar::Whole(number) => Some(number != 0),
            Scalar::Text(text) => match text.as_str() {
                "1" | "true" => Some(true),
                "" | "0" | "false" => Some(false),
                _ => None,
            },
            Scalar::Nothing | Scalar::Number(_) => None,
        }))
    }
}

impl<'de> Deserialize<'de> for Present {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Present, D::Error> {
        IgnoredAny::deserialize(from).map(|_| Present(true))
    }
}

/// Passes each row of a list to `take`. Null is an empty list.
pub(super) fn each<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
    take: impl FnMut(T),
) -> Result<(), D::Error> {
    from.deserialize_any(Each(take, PhantomData))
}

struct Each<Take, T>(Take, PhantomData<T>);

impl<'de, Take: FnMut(T), T: Deserialize<'de>> Visitor<'de> for Each<Take, T> {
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

    fn read<T: for<'de> Deserialize<'de>>(json: &str) -> T {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn each_value_is_read_in_every_form_that_it_may_have() {
        for (json, whole, number) in [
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
            assert_eq!((read::<Whole>(json).0, read::<Number>(json).0), (whole, number), "{json}");
        }
        assert_eq!(
            ["101", "\"cp1\"", "null", "{}"].map(|json| read::<Text>(json).0.unwrap_or_default()),
            ["101", "cp1", "", ""]
        );
        assert_eq!(
            ["1", "\"0\"", "false", "\"maybe\"", "null"].map(|json| read::<Flag>(json).0),
            [Some(true), Some(false), Some(false), None, None]
        );
        assert_eq!(
            (read::<Whole>("0").measured(), read::<Number>("0").measured(), read::<Number>("0.5").measured()),
            (None, None, Some(0.5))
        );
    }

    #[test]
    fn a_list_has_a_bound() {
        let counted = |json: &str| {
            let mut rows = 0;
            each(&mut serde_json::Deserializer::from_str(json), |_: Whole| rows += 1).map(|()| rows)
        };
        let list = |rows: usize| format!("[{}]", vec!["0"; rows].join(","));
        assert_eq!((counted(&list(ROWS_MAX)).unwrap(), counted("null").unwrap()), (ROWS_MAX, 0));
        let more = counted(&list(ROWS_MAX + 1)).unwrap_err().to_string();
        assert!(more.starts_with("more than 32768 rows"), "{more}");
    }

    #[test]
    fn a_text_has_no_backticks() {
        assert_eq!(read::<Text>("\"`qm destroy 101`\"").0.as_deref(), Some("'qm destroy 101'"));
    }
}

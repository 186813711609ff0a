//! The encoding of values in a recording: JSON that names every field.
//!
//! One list of fields drives both encoding and decoding, and a list that lacks a field does not compile. Floating-point
//! numbers are stored as text, so that every bit is read back. The types are listed in `struct_keys`,
//! `enum_keys` and `custom_codecs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::time::{ClockReading, MonotonicTime, SignedMonotonicTime, UnixMs};
use serde_json::{Map, Value};

/// A value that cannot be decoded, and its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DecodeError {
    /// The field names that lead to the value, innermost first.
    path: Vec<String>,
    message: String,
}

impl DecodeError {
    pub(crate) fn new(message: impl Into<String>) -> DecodeError {
        DecodeError { path: Vec::new(), message: message.into() }
    }

    fn in_field(mut self, name: impl Into<String>) -> DecodeError {
        self.path.push(name.into());
        self
    }
}

impl std::fmt::Display for DecodeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let path: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
        if path.is_empty() { f.write_str(&self.message) } else { write!(f, "{}: {}", path.join("."), self.message) }
    }
}

/// A type that a recording can contain.
pub(crate) trait RecordingCodec: Sized {
    fn encode(&self) -> Value;
    fn decode(value: &Value) -> Result<Self, DecodeError>;

    /// Appends the JSON text of [`Self::encode`]. Structs, enums and containers write it without building a [`Value`],
    /// because every probe result is recorded.
    fn write_json(&self, out: &mut Vec<u8>) {
        // Writing a `Value` to a `Vec` cannot fail.
        let _ = serde_json::to_writer(out, &self.encode());
    }

    /// The value of a missing field, which older versions did not write. `None` decodes the field from null.
    fn default_if_absent() -> Option<Self> {
        None
    }
}

/// Decodes one field of an object. A missing field gets the type's default for that case, or is decoded from null.
pub(crate) fn decode_field<T: RecordingCodec>(value: &Value, name: &str) -> Result<T, DecodeError> {
    let Value::Object(map) = value else { return Err(DecodeError::new("expected an object")) };
    let decoded = match map.get(name) {
        None => match T::default_if_absent() {
            Some(default) => Ok(default),
            None => T::decode(&Value::Null),
        },
        Some(value) => T::decode(value),
    };
    decoded.map_err(|error| error.in_field(name))
}

/// Encodes a variant by its name, with its fields.
pub(crate) fn encode_variant(name: &str, fields: Vec<(&str, Value)>) -> Value {
    if fields.is_empty() {
        return Value::String(name.to_owned());
    }
    encode_object(vec![(name, encode_object(fields))])
}

/// Takes a `Vec`, because collecting an array would compile a sort function for each number of fields.
pub(crate) fn encode_object(fields: Vec<(&str, Value)>) -> Value {
    Value::Object(Map::from_iter(fields.into_iter().map(|(name, value)| (name.to_owned(), value))))
}

/// Replaces the comma after the last item of an object or list, if it has any, by the closing bracket.
pub(crate) fn close_json(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

/// Appends a JSON object with these keys and values.
macro_rules! write_object {
    ($out:ident $(, $key:literal: $value:expr)*) => {{
        $out.push(b'{');
        $(
            $out.extend_from_slice(concat!('"', $key, "\":").as_bytes());
            $value.write_json($out);
            $out.push(b',');
        )*
        $crate::recording::codec::close_json($out, b'}');
    }};
}

/// Appends the JSON text of [`encode_variant`].
macro_rules! write_variant {
    ($out:ident, $tag:literal) => { $out.extend_from_slice(concat!('"', $tag, '"').as_bytes()) };
    ($out:ident, $tag:literal $(, $key:literal: $value:expr)+) => {{
        $out.extend_from_slice(concat!("{\"", $tag, "\":").as_bytes());
        $crate::recording::codec::write_object!($out $(, $key: $value)+);
        $out.push(b'}');
    }};
}

/// Splits an encoded variant into its name and its fields.
pub(crate) fn split_variant(value: &Value) -> Result<(&str, &Value), DecodeError> {
    match value {
        Value::String(name) => Ok((name, &Value::Null)),
        Value::Object(map) if map.len() == 1 => {
            map.iter().next().map(|(name, body)| (name.as_str(), body)).ok_or_else(|| DecodeError::new("empty"))
        }
        _ => Err(DecodeError::new("expected a string or an object with a single key")),
    }
}

/// Implements [`RecordingCodec`] for structs. Each field has an explicit key, so that renaming it does not change a
/// recording. The value after `or` is the default for a key that older versions did not write. Fields after a semicolon
/// are not stored: the function after `=>` derives them from the others.
macro_rules! fields {
    (@decode $value:ident $key:literal) => { decode_field($value, $key)? };
    (@decode $value:ident $key:literal $absent:expr) => {
        if $value.get($key).is_none() { $absent } else { decode_field($value, $key)? }
    };
    ($($type:ident {
        $($field:ident: $key:literal $(or $absent:expr)?),* $(,)?
        $(; $($derived:ident),+ => $derive:path)?
    })*) => {$(
        impl RecordingCodec for $type {
            fn encode(&self) -> Value {
                $crate::recording::codec::encode_object(vec![$(($key, self.$field.encode())),*])
            }

            fn write_json(&self, out: &mut Vec<u8>) {
                $crate::recording::codec::write_object!(out $(, $key: self.$field)*);
            }

            fn decode(value: &Value) -> Result<Self, DecodeError> {
                let decoded = $type {
                    $($field: fields!(@decode value $key $($absent)?),)*
                    $($($derived: Default::default(),)+)?
                };
                $(let decoded = $derive(decoded);)?
                Ok(decoded)
            }
        }
    )*};
}

/// Implements [`RecordingCodec`] for enums. Each variant and each of its fields has an explicit key. The variant after
/// `or` is the default for a key that older versions did not write.
macro_rules! variants {
    ($($type:ident $(or $absent:ident)? {$(
        $variant:ident $(($($item:ident: $item_key:literal),*))?
        $({$($field:ident: $key:literal $(or $field_default:expr)?),*})?: $tag:literal
    ),* $(,)?})*) => {$(
        impl RecordingCodec for $type {
            fn encode(&self) -> Value {
                match self {
                    $($type::$variant $(($($item),*))? $({$($field),*})? => encode_variant(
                        $tag,
                        vec![$($(($item_key, $item.encode())),*)? $($(($key, $field.encode())),*)?],
                    ),)*
                }
            }

            fn write_json(&self, out: &mut Vec<u8>) {
                match self {
                    $($type::$variant $(($($item),*))? $({$($field),*})? => $crate::recording::codec::write_variant!(
                        out, $tag $($(, $item_key: $item)*)? $($(, $key: $field)*)?
                    ),)*
                }
            }

            fn decode(value: &Value) -> Result<Self, DecodeError> {
                let (name, body) = split_variant(value)?;
                let _ = body;
                match name {
                    $($tag => Ok($type::$variant
                        $(($(decode_field(body, $item_key)?),*))?
                        $({$($field: $crate::recording::codec::fields!(@decode body $key $($field_default)?)),*})?),)*
                    other => Err(DecodeError::new(format!("unknown variant {other:?} of {}", stringify!($type)))),
                }
            }

            $(fn default_if_absent() -> Option<Self> {
                Some($type::$absent)
            })?
        }
    )*};
}

pub(crate) use fields;
pub(crate) use variants;
pub(crate) use write_object;
pub(crate) use write_variant;

impl RecordingCodec for bool {
    fn encode(&self) -> Value {
        Value::Bool(*self)
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        value.as_bool().ok_or_else(|| DecodeError::new("expected a boolean"))
    }
}

impl RecordingCodec for String {
    fn encode(&self) -> Value {
        Value::String(self.clone())
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        let _ = serde_json::to_writer(out, self);
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        value.as_str().map(str::to_owned).ok_or_else(|| DecodeError::new("expected a string"))
    }
}

impl RecordingCodec for u64 {
    fn encode(&self) -> Value {
        Value::from(*self)
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        value.as_u64().ok_or_else(|| DecodeError::new("expected a non-negative integer"))
    }
}

impl RecordingCodec for i64 {
    fn encode(&self) -> Value {
        Value::from(*self)
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        value.as_i64().ok_or_else(|| DecodeError::new("expected an integer"))
    }
}

macro_rules! impl_codec_via_wider_integer {
    ($($type:ident in $wide:ident),*) => {$(
        impl RecordingCodec for $type {
            fn encode(&self) -> Value {
                $wide::from(*self).encode()
            }

            fn decode(value: &Value) -> Result<Self, DecodeError> {
                $type::try_from($wide::decode(value)?).map_err(|_| DecodeError::new("number out of range"))
            }
        }
    )*};
}

impl_codec_via_wider_integer!(u8 in u64, u16 in u64, i32 in i64);

impl RecordingCodec for usize {
    fn encode(&self) -> Value {
        Value::from(*self)
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        usize::try_from(u64::decode(value)?).map_err(|_| DecodeError::new("number out of range"))
    }
}

impl RecordingCodec for f64 {
    fn encode(&self) -> Value {
        Value::String(format!("{self:?}"))
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let text = value.as_str().ok_or_else(|| DecodeError::new("expected a number as a string"))?;
        text.parse().map_err(|_| DecodeError::new(format!("invalid number {text:?}")))
    }
}

impl RecordingCodec for Duration {
    fn encode(&self) -> Value {
        Value::from(u64::try_from(self.as_nanos()).unwrap_or(u64::MAX))
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        u64::decode(value).map(Duration::from_nanos)
    }
}

impl RecordingCodec for MonotonicTime {
    fn encode(&self) -> Value {
        self.0.encode()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        u64::decode(value).map(MonotonicTime)
    }
}

impl RecordingCodec for SignedMonotonicTime {
    fn encode(&self) -> Value {
        self.0.encode()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        i64::decode(value).map(SignedMonotonicTime)
    }
}

impl RecordingCodec for UnixMs {
    fn encode(&self) -> Value {
        self.0.encode()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        i64::decode(value).map(UnixMs)
    }
}

fields! {
    ClockReading { monotonic: "mono", wall: "wall" }
}

impl<T: RecordingCodec> RecordingCodec for Option<T> {
    fn encode(&self) -> Value {
        self.as_ref().map_or(Value::Null, RecordingCodec::encode)
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        if value.is_null() { Ok(None) } else { T::decode(value).map(Some) }
    }
}

impl<T: RecordingCodec> RecordingCodec for Box<T> {
    fn encode(&self) -> Value {
        self.as_ref().encode()
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        self.as_ref().write_json(out);
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        T::decode(value).map(Box::new)
    }
}

impl<T: RecordingCodec> RecordingCodec for Vec<T> {
    fn encode(&self) -> Value {
        self.iter().map(RecordingCodec::encode).collect()
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        out.push(b'[');
        for item in self {
            item.write_json(out);
            out.push(b',');
        }
        close_json(out, b']');
    }

    fn default_if_absent() -> Option<Self> {
        Some(Vec::new())
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let list = value.as_array().ok_or_else(|| DecodeError::new("expected a list"))?;
        let decode_item =
            |(index, value)| T::decode(value).map_err(|error: DecodeError| error.in_field(format!("[{index}]")));
        list.iter().enumerate().map(decode_item).collect()
    }
}

impl<T: RecordingCodec + Ord> RecordingCodec for BTreeSet<T> {
    fn encode(&self) -> Value {
        self.iter().map(RecordingCodec::encode).collect()
    }

    fn default_if_absent() -> Option<Self> {
        Some(BTreeSet::new())
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        Vec::decode(value).map(|list: Vec<T>| list.into_iter().collect())
    }
}

impl<T: RecordingCodec> RecordingCodec for BTreeMap<String, T> {
    fn encode(&self) -> Value {
        self.iter().map(|(name, value)| (name.clone(), value.encode())).collect()
    }

    fn default_if_absent() -> Option<Self> {
        Some(BTreeMap::new())
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let map = value.as_object().ok_or_else(|| DecodeError::new("expected an object"))?;
        let decode_item = |(name, value): (&String, &Value)| match T::decode(value) {
            Ok(value) => Ok((name.clone(), value)),
            Err(error) => Err(error.in_field(name)),
        };
        map.iter().map(decode_item).collect()
    }
}

impl<A: RecordingCodec, B: RecordingCodec> RecordingCodec for (A, B) {
    fn encode(&self) -> Value {
        Value::Array(vec![self.0.encode(), self.1.encode()])
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        match value.as_array().map(Vec::as_slice) {
            Some([first, second]) => Ok((A::decode(first)?, B::decode(second)?)),
            _ => Err(DecodeError::new("expected a list of two items")),
        }
    }
}

impl RecordingCodec for Result<(), String> {
    fn encode(&self) -> Value {
        self.as_ref().err().map_or(Value::Null, RecordingCodec::encode)
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let error: Option<String> = RecordingCodec::decode(value)?;
        Ok(error.map_or(Ok(()), Err))
    }
}

impl RecordingCodec for [bool; 7] {
    fn encode(&self) -> Value {
        self.iter().map(|is_enabled| Value::Bool(*is_enabled)).collect()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let days: Vec<bool> = Vec::decode(value)?;
        days.try_into().map_err(|_| DecodeError::new("expected a list of seven days"))
    }
}

//! How a recording stores one value: as JSON that names every field.
//!
//! One list of fields both writes and reads a type, and the compiler refuses a list that lacks a field. Numbers with a
//! fraction are stored as text, so that every bit is read back. Left out: the list of the types (`shapes`), and what
//! their values mean.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use serde_json::{Map, Value};

/// An error in a value, and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Misshapen {
    /// The names of the fields that lead there, the innermost first.
    path: Vec<String>,
    what: String,
}

impl Misshapen {
    pub(crate) fn new(what: impl Into<String>) -> Misshapen {
        Misshapen { path: Vec::new(), what: what.into() }
    }

    fn within(mut self, name: impl Into<String>) -> Misshapen {
        self.path.push(name.into());
        self
    }
}

impl std::fmt::Display for Misshapen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let path: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
        if path.is_empty() { f.write_str(&self.what) } else { write!(f, "{}: {}", path.join("."), self.what) }
    }
}

/// A type that a recording can contain.
pub(crate) trait Shape: Sized {
    fn put(&self) -> Value;
    fn take(value: &Value) -> Result<Self, Misshapen>;

    /// The value of a missing field, which older programs did not write. `None`: the field is read as null.
    fn absent() -> Option<Self> {
        None
    }
}

/// One field of an object. A missing field has the type's value for that, or is read as null.
pub(crate) fn field<T: Shape>(value: &Value, name: &str) -> Result<T, Misshapen> {
    let Value::Object(map) = value else { return Err(Misshapen::new("not an object")) };
    let found = match map.get(name) {
        None => T::absent().map_or_else(|| T::take(&Value::Null), Ok),
        Some(value) => T::take(value),
    };
    found.map_err(|error| error.within(name))
}

/// A variant by its name, with its fields.
pub(crate) fn tagged(name: &str, fields: Vec<(&str, Value)>) -> Value {
    if fields.is_empty() {
        return Value::String(name.to_owned());
    }
    let body: Map<String, Value> = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    Value::Object(Map::from_iter([(name.to_owned(), Value::Object(body))]))
}

/// The name of a variant, and its fields.
pub(crate) fn tag(value: &Value) -> Result<(&str, &Value), Misshapen> {
    match value {
        Value::String(name) => Ok((name, &Value::Null)),
        Value::Object(map) if map.len() == 1 => {
            map.iter().next().map(|(name, body)| (name.as_str(), body)).ok_or_else(|| Misshapen::new("empty"))
        }
        _ => Err(Misshapen::new("neither a word nor a word with its fields")),
    }
}

/// Implements the storage of structs. Each field has an explicit key, so that renaming it does not change a recording.
/// The value after `or` is the default for a key that older versions did not write.
macro_rules! fields {
    (@take $value:ident $key:literal) => { field($value, $key)? };
    (@take $value:ident $key:literal $absent:expr) => {
        if $value.get($key).is_none() { $absent } else { field($value, $key)? }
    };
    ($($type:ident { $($field:ident: $key:literal $(or $absent:expr)?),* $(,)? })*) => {$(
        impl Shape for $type {
            fn put(&self) -> Value {
                Value::Object(Map::from_iter([$(($key.to_owned(), self.$field.put())),*]))
            }

            fn take(value: &Value) -> Result<Self, Misshapen> {
                Ok($type { $($field: fields!(@take value $key $($absent)?)),* })
            }
        }
    )*};
}

/// Implements the storage of enums. Each variant and each of its fields has an explicit key. The variant after `or` is
/// the default for a key that older versions did not write.
macro_rules! variants {
    ($($type:ident $(or $absent:ident)? {$(
        $variant:ident $(($($item:ident: $item_key:literal),*))? $({$($field:ident: $key:literal),*})?: $tag:literal
    ),* $(,)?})*) => {$(
        impl Shape for $type {
            fn put(&self) -> Value {
                match self {
                    $($type::$variant $(($($item),*))? $({$($field),*})? => tagged(
                        $tag,
                        vec![$($(($item_key, $item.put())),*)? $($(($key, $field.put())),*)?],
                    ),)*
                }
            }

            fn take(value: &Value) -> Result<Self, Misshapen> {
                let (name, body) = tag(value)?;
                let _ = body;
                match name {
                    $($tag => Ok($type::$variant
                        $(($(field(body, $item_key)?),*))?
                        $({$($field: field(body, $key)?),*})?),)*
                    other => Err(Misshapen::new(format!("{other:?} is no {}", stringify!($type)))),
                }
            }

            $(fn absent() -> Option<Self> {
                Some($type::$absent)
            })?
        }
    )*};
}

pub(crate) use {fields, variants};

impl Shape for bool {
    fn put(&self) -> Value {
        Value::Bool(*self)
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        value.as_bool().ok_or_else(|| Misshapen::new("neither true nor false"))
    }
}

impl Shape for String {
    fn put(&self) -> Value {
        Value::String(self.clone())
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        value.as_str().map(str::to_owned).ok_or_else(|| Misshapen::new("not a text"))
    }
}

impl Shape for u64 {
    fn put(&self) -> Value {
        Value::from(*self)
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        value.as_u64().ok_or_else(|| Misshapen::new("not a whole number from 0"))
    }
}

impl Shape for i64 {
    fn put(&self) -> Value {
        Value::from(*self)
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        value.as_i64().ok_or_else(|| Misshapen::new("not a whole number"))
    }
}

/// Integers that are stored as a wider type.
macro_rules! narrow {
    ($($type:ident in $wide:ident),*) => {$(
        impl Shape for $type {
            fn put(&self) -> Value {
                $wide::from(*self).put()
            }

            fn take(value: &Value) -> Result<Self, Misshapen> {
                $type::try_from($wide::take(value)?).map_err(|_| Misshapen::new("too large"))
            }
        }
    )*};
}

narrow!(u8 in u64, u16 in u64, i32 in i64);

impl Shape for usize {
    fn put(&self) -> Value {
        Value::from(*self)
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        usize::try_from(u64::take(value)?).map_err(|_| Misshapen::new("too large"))
    }
}

impl Shape for f64 {
    fn put(&self) -> Value {
        Value::String(format!("{self:?}"))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let text = value.as_str().ok_or_else(|| Misshapen::new("not a figure"))?;
        text.parse().map_err(|_| Misshapen::new(format!("{text:?} is not a figure")))
    }
}

impl Shape for Duration {
    fn put(&self) -> Value {
        Value::from(u64::try_from(self.as_nanos()).unwrap_or(u64::MAX))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        u64::take(value).map(Duration::from_nanos)
    }
}

impl Shape for MonotonicTime {
    fn put(&self) -> Value {
        self.0.put()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        u64::take(value).map(MonotonicTime)
    }
}

impl Shape for UnixMs {
    fn put(&self) -> Value {
        self.0.put()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        i64::take(value).map(UnixMs)
    }
}

fields! {
    ClockReading { mono: "mono", wall: "wall" }
}

impl<T: Shape> Shape for Option<T> {
    fn put(&self) -> Value {
        self.as_ref().map_or(Value::Null, Shape::put)
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        if value.is_null() { Ok(None) } else { T::take(value).map(Some) }
    }
}

impl<T: Shape> Shape for Box<T> {
    fn put(&self) -> Value {
        self.as_ref().put()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        T::take(value).map(Box::new)
    }
}

impl<T: Shape> Shape for Vec<T> {
    fn put(&self) -> Value {
        self.iter().map(Shape::put).collect()
    }

    fn absent() -> Option<Self> {
        Some(Vec::new())
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let list = value.as_array().ok_or_else(|| Misshapen::new("not a list"))?;
        let one = |(at, value)| T::take(value).map_err(|error: Misshapen| error.within(format!("[{at}]")));
        list.iter().enumerate().map(one).collect()
    }
}

impl<T: Shape + Ord> Shape for BTreeSet<T> {
    fn put(&self) -> Value {
        self.iter().map(Shape::put).collect()
    }

    fn absent() -> Option<Self> {
        Some(BTreeSet::new())
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Vec::take(value).map(|list: Vec<T>| list.into_iter().collect())
    }
}

impl<T: Shape> Shape for BTreeMap<String, T> {
    fn put(&self) -> Value {
        self.iter().map(|(name, value)| (name.clone(), value.put())).collect()
    }

    fn absent() -> Option<Self> {
        Some(BTreeMap::new())
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let map = value.as_object().ok_or_else(|| Misshapen::new("not an object"))?;
        let one = |(name, value): (&String, &Value)| match T::take(value) {
            Ok(value) => Ok((name.clone(), value)),
            Err(error) => Err(error.within(name)),
        };
        map.iter().map(one).collect()
    }
}

impl<A: Shape, B: Shape> Shape for (A, B) {
    fn put(&self) -> Value {
        Value::Array(vec![self.0.put(), self.1.put()])
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        match value.as_array().map(Vec::as_slice) {
            Some([first, second]) => Ok((A::take(first)?, B::take(second)?)),
            _ => Err(Misshapen::new("not a pair")),
        }
    }
}

impl Shape for Result<(), String> {
    fn put(&self) -> Value {
        self.as_ref().err().map_or(Value::Null, Shape::put)
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let error: Option<String> = Shape::take(value)?;
        Ok(error.map_or(Ok(()), Err))
    }
}

impl Shape for [bool; 7] {
    fn put(&self) -> Value {
        self.iter().map(|on| Value::Bool(*on)).collect()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let days: Vec<bool> = Vec::take(value)?;
        days.try_into().map_err(|_| Misshapen::new("not seven days"))
    }
}

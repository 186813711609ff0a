//! Extracts the validity, the groups and the names from a DER certificate.
//!
//! rustls checks the server's certificate, never defib's own. But defib must distinguish its own expired certificate
//! from an unhealthy server. So this module parses the two dates itself: a full X.509 parser is too large for that. It
//! also reads the subject's organizations, which Talos and Kubernetes use as roles and groups, and the subject's common
//! name, which is the host name on a Talos machine.

use std::time::{SystemTime, UNIX_EPOCH};

use defib_engine::time::UnixMs;

const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const OCTET_STRING: u8 = 0x04;
const EXTENSIONS: u8 = 0xa3;
pub const UTC_TIME: u8 = 0x17;
pub const GENERALIZED_TIME: u8 = 0x18;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;
pub const OBJECT_IDENTIFIER: u8 = 0x06;
/// 2.5.4.10, organizationName.
pub const ORGANIZATION: &[u8] = &[0x55, 0x04, 0x0a];
/// 2.5.4.3, commonName.
pub const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
/// The string types in a name: UTF8String, PrintableString, TeletexString, IA5String.
const STRING_TAGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];
/// At most this many values of one attribute are kept.
const MAX_VALUES: usize = 16;
const VERSION: u8 = 0xa0;

/// The end of a certificate's validity. None if the bytes are not a certificate.
pub fn not_after(certificate: &[u8]) -> Option<SystemTime> {
    Some(validity(certificate)?.1)
}

/// Converts a certificate time to the engine's representation. `None` before 1970.
pub fn to_unix_ms(at: SystemTime) -> Option<UnixMs> {
    i64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok().map(UnixMs)
}

/// The beginning and the end of a certificate's validity. None if the bytes are not a certificate.
pub fn validity(certificate: &[u8]) -> Option<(SystemTime, SystemTime)> {
    let (validity, _) = read_tagged(skip_to_validity(certificate)?, SEQUENCE)?;
    let (tag, from, until) = read_element(validity)?;
    let from = parse_time(tag, std::str::from_utf8(from).ok()?)?;
    let (tag, until, _) = read_element(until)?;
    Some((from, parse_time(tag, std::str::from_utf8(until).ok()?)?))
}

/// The organizations of a certificate's subject, in order, at most 16. Empty if the bytes are not a certificate.
pub fn organizations(certificate: &[u8]) -> Vec<String> {
    subject_attributes(certificate, ORGANIZATION)
}

/// The common name of a certificate's subject. None if it has none, or if the bytes are not a certificate.
pub fn common_name(certificate: &[u8]) -> Option<String> {
    subject_attributes(certificate, COMMON_NAME).into_iter().next()
}

/// The values of this attribute in a certificate's subject, in order, at most 16.
fn subject_attributes(certificate: &[u8], oid: &[u8]) -> Vec<String> {
    let subject = || read_tagged(read_tagged(skip_to_validity(certificate)?, SEQUENCE)?.1, SEQUENCE);
    name_attributes(subject().map(|(subject, _)| subject).unwrap_or_default(), oid)
}

/// Returns the values of this attribute in a distinguished name.
fn name_attributes(mut names: &[u8], oid: &[u8]) -> Vec<String> {
    let mut values = Vec::new();
    // Name: a sequence of sets of { attribute, value }; several organizations may share a set.
    while let Some((mut set, rest)) = read_tagged(names, SET) {
        while let Some((pair, remaining)) = read_tagged(set, SEQUENCE) {
            values.extend(attribute_value(pair, oid));
            set = remaining;
        }
        names = rest;
    }
    values.truncate(MAX_VALUES);
    values
}

/// The subject's name as DER. Certificates that this one signs have it as their issuer.
pub fn subject_der(certificate: &[u8]) -> Option<&[u8]> {
    raw_element(read_tagged(skip_to_validity(certificate)?, SEQUENCE)?.1)
}

/// Describes the CA that signed a certificate, for display: its name and the start of its key ID. The key ID
/// distinguishes two CAs of the same name. `None` if the bytes are not a certificate.
pub fn describe_issuer(certificate: &[u8]) -> Option<String> {
    let issuer = read_tagged(skip_to_issuer(certificate)?, SEQUENCE)?.0;
    let name = [COMMON_NAME, ORGANIZATION].into_iter().find_map(|oid| name_attributes(issuer, oid).into_iter().next());
    let name = name.unwrap_or_else(|| "without a name".to_owned());
    // AuthorityKeyIdentifier { [0] key id, … }
    let key = find_extension(certificate, &[0x55, 0x1d, 0x23])
        .and_then(|value| read_tagged(read_tagged(value, SEQUENCE)?.0, 0x80));
    Some(match key {
        Some((id, _)) => {
            let id: String = id.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
            format!("{name} (key {id})")
        }
        None => name,
    })
}

/// Whether this certificate may sign others: it is a CA.
pub fn is_ca(certificate: &[u8]) -> bool {
    // BasicConstraints { authority BOOLEAN, … }
    let constraints = find_extension(certificate, &[0x55, 0x1d, 0x13]).and_then(|value| read_tagged(value, SEQUENCE));
    constraints.and_then(|(inner, _)| read_tagged(inner, BOOLEAN)).is_some_and(|(flag, _)| flag != [0])
}

/// The id of the certificate's key. Certificates that this one signs have it as the key id of their issuer.
pub fn subject_key_id(certificate: &[u8]) -> Option<&[u8]> {
    Some(read_tagged(find_extension(certificate, &[0x55, 0x1d, 0x0e])?, OCTET_STRING)?.0)
}

/// The value of an extension.
fn find_extension<'c>(certificate: &'c [u8], oid: &[u8]) -> Option<&'c [u8]> {
    let (_, after_validity) = read_tagged(skip_to_validity(certificate)?, SEQUENCE)?;
    let mut rest = read_tagged(read_tagged(after_validity, SEQUENCE)?.1, SEQUENCE)?.1;
    let list = loop {
        let (tag, content, after) = read_element(rest)?;
        if tag == EXTENSIONS {
            break read_tagged(content, SEQUENCE)?.0;
        }
        rest = after;
    };
    let mut list = list;
    while let Some((entry, remaining)) = read_tagged(list, SEQUENCE) {
        let (name, value) = read_tagged(entry, OBJECT_IDENTIFIER)?;
        if name == oid {
            let value = read_tagged(value, BOOLEAN).map_or(value, |(_, rest)| rest);
            return Some(read_tagged(value, OCTET_STRING)?.0);
        }
        list = remaining;
    }
    None
}

/// The first element with its tag and length.
fn raw_element(bytes: &[u8]) -> Option<&[u8]> {
    let (_, _, rest) = read_element(bytes)?;
    bytes.get(..bytes.len() - rest.len())
}

/// The algorithm and the public key of a certificate, as DER. None if the bytes are not a certificate.
pub fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    let (_, after_validity) = read_tagged(skip_to_validity(certificate)?, SEQUENCE)?;
    raw_element(read_tagged(after_validity, SEQUENCE)?.1)
}

fn attribute_value(pair: &[u8], oid: &[u8]) -> Option<String> {
    let (attribute, value) = read_tagged(pair, OBJECT_IDENTIFIER)?;
    let (tag, text, _) = read_element(value)?;
    let text = std::str::from_utf8(text).ok()?;
    (attribute == oid && STRING_TAGS.contains(&tag)).then(|| defib_formats::sanitize::sanitize_detail(text))
}

/// The part of a certificate after its issuer: its validity, its subject, …
fn skip_to_validity(certificate: &[u8]) -> Option<&[u8]> {
    Some(read_tagged(skip_to_issuer(certificate)?, SEQUENCE)?.1)
}

/// The part of a certificate from its issuer on.
fn skip_to_issuer(certificate: &[u8]) -> Option<&[u8]> {
    // RFC 5280: Certificate { tbs { [0] version, serial, signature algorithm, issuer, validity { from, until }, … }
    // … }
    let mut tbs = read_tagged(read_tagged(certificate, SEQUENCE)?.0, SEQUENCE)?.0;
    if let Some((_, rest)) = read_tagged(tbs, VERSION) {
        tbs = rest;
    }
    for tag in [INTEGER, SEQUENCE] {
        tbs = read_tagged(tbs, tag)?.1;
    }
    Some(tbs)
}

/// The first element: its tag, its content, and what follows it.
pub fn read_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = bytes.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (digits.iter().fold(0, |sum, digit| (sum << 8) | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((tag, content, rest))
}

/// The content of the first element, if it has this tag, and what follows it.
pub fn read_tagged(bytes: &[u8], expected_tag: u8) -> Option<(&[u8], &[u8])> {
    let (tag, content, rest) = read_element(bytes)?;
    (tag == expected_tag).then_some((content, rest))
}

/// `YYMMDDhhmmssZ` (years from 1950) or `YYYYMMDDhhmmssZ`.
fn parse_time(tag: u8, text: &str) -> Option<SystemTime> {
    let text = match tag {
        UTC_TIME if text < "50" => format!("20{text}"),
        UTC_TIME => format!("19{text}"),
        GENERALIZED_TIME => text.to_owned(),
        _ => return None,
    };
    if text.len() != 15 || !text.is_ascii() {
        return None;
    }
    let (date, clock) = text.split_at(8);
    let year = &date[..4];
    let month = &date[4..6];
    let day = &date[6..];
    let hour = &clock[..2];
    let minute = &clock[2..4];
    let rest = &clock[4..];
    humantime::parse_rfc3339(&format!("{year}-{month}-{day}T{hour}:{minute}:{rest}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn self_signed_until(year: i32) -> Vec<u8> {
        let mut params = rcgen::CertificateParams::new(vec!["cp1".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2020, 1, 31);
        params.not_after = rcgen::date_time_ymd(year, 2, 28);
        params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn both_forms_of_time_are_read() {
        for year in [2026, 2049, 2050, 2125] {
            let (from, until) = validity(&self_signed_until(year)).unwrap();
            assert_eq!(humantime::format_rfc3339_seconds(from).to_string(), "2020-01-31T00:00:00Z");
            assert_eq!(humantime::format_rfc3339_seconds(until).to_string(), format!("{year}-02-28T00:00:00Z"));
        }
    }

    #[test]
    fn organizations_are_read_from_the_subject_and_not_from_the_issuer() {
        let params_for = |organization: &str| {
            let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
            params.distinguished_name.push(rcgen::DnType::CommonName, "defib");
            params.distinguished_name.push(rcgen::DnType::OrganizationName, organization);
            params
        };
        let key = rcgen::KeyPair::generate().unwrap();
        let issuer = rcgen::Issuer::new(params_for("of the issuer"), rcgen::KeyPair::generate().unwrap());
        let certificate = params_for("os:reader").signed_by(&key, &issuer).unwrap();
        assert_eq!(organizations(certificate.der()), ["os:reader"]);
        assert_eq!(describe_issuer(certificate.der()).as_deref(), Some("defib"));
        assert_eq!(common_name(certificate.der()).as_deref(), Some("defib"));
        assert_eq!(organizations(&self::self_signed_until(2030)), Vec::<String>::new());
        assert_eq!(organizations(b"\x30\x03\x02\x01\x01"), Vec::<String>::new());
    }

    #[test]
    fn truncated_or_corrupt_certificate_never_panics() {
        let der = self_signed_until(2030);
        for end in 0..der.len() {
            let _ = not_after(&der[..end]);
            let mut flipped = der.clone();
            flipped[end] ^= 0xff;
            let _ = (not_after(&flipped), organizations(&flipped), organizations(&der[..end]));
        }
        assert_eq!(not_after(b""), None);
    }
}

//! Extracts the validity, the groups and the names from a DER certificate.
//!
//! rustls checks the server's certificate, never defib's own. But defib must distinguish its own expired certificate
//! from an unhealthy server. It also needs the subject's organizations, which Talos and Kubernetes use as roles and
//! groups, and the subject's common name, which is the host name on a Talos machine.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::HEXLOWER;
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::TbsCertificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;
use x509_parser::x509::AttributeTypeAndValue;

// DER tags and object identifiers, for code that encodes certificates.
pub const DER_INTEGER: u8 = 0x02;
pub const DER_OCTET_STRING: u8 = 0x04;
pub const DER_UTC_TIME: u8 = 0x17;
pub const DER_GENERALIZED_TIME: u8 = 0x18;
pub const DER_SEQUENCE: u8 = 0x30;
pub const DER_SET: u8 = 0x31;
pub const DER_OBJECT_IDENTIFIER: u8 = 0x06;
/// 2.5.4.10, organizationName.
pub const OID_ORGANIZATION: &[u8] = &[0x55, 0x04, 0x0a];
/// 2.5.4.3, commonName.
pub const OID_COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
/// The string types that are read from a name. `AttributeTypeAndValue::as_str` would reject TeletexString.
const STRING_TAGS: [Tag; 4] = [Tag::Utf8String, Tag::PrintableString, Tag::TeletexString, Tag::Ia5String];
/// At most this many values of one attribute are kept.
const MAX_ATTRIBUTE_VALUES: usize = 16;

/// The end of a certificate's validity. None if the bytes are not a certificate.
pub fn not_after(certificate: &[u8]) -> Option<SystemTime> {
    validity_period(certificate).map(|(_, not_after)| not_after)
}

/// Converts a certificate time to the engine's representation. `None` before 1970.
pub fn to_unix_ms(at: SystemTime) -> Option<UnixMs> {
    i64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok().map(UnixMs)
}

/// The beginning and the end of a certificate's validity. None if the bytes are not a certificate.
pub fn validity_period(certificate: &[u8]) -> Option<(SystemTime, SystemTime)> {
    let validity = parse(certificate)?.validity;
    Some((to_system_time(validity.not_before)?, to_system_time(validity.not_after)?))
}

/// The organizations of a certificate's subject, in order, at most 16. Empty if the bytes are not a certificate.
pub fn subject_organizations(certificate: &[u8]) -> Vec<String> {
    let Some(parsed) = parse(certificate) else { return Vec::new() };
    parsed.subject.iter_organization().filter_map(attribute_text).take(MAX_ATTRIBUTE_VALUES).collect()
}

/// The common name of a certificate's subject. None if it has none, or if the bytes are not a certificate.
pub fn common_name(certificate: &[u8]) -> Option<String> {
    parse(certificate)?.subject.iter_common_name().find_map(attribute_text)
}

/// The subject's name as DER. Certificates that this one signs have it as their issuer.
pub fn subject_der(certificate: &[u8]) -> Option<&[u8]> {
    Some(parse(certificate)?.subject.as_raw())
}

/// Describes the CA that signed a certificate, for display: its name and the start of its key ID. The key ID
/// distinguishes two CAs of the same name. `None` if the bytes are not a certificate.
pub fn describe_issuer(certificate: &[u8]) -> Option<String> {
    let parsed = parse(certificate)?;
    let name = parsed.issuer.iter_common_name().chain(parsed.issuer.iter_organization()).find_map(attribute_text);
    let name = name.unwrap_or_else(|| "without a name".to_owned());
    let key_id = parsed.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
        _ => None,
    });
    let Some(key_id) = key_id else { return Some(name) };
    let prefix: String = HEXLOWER.encode(key_id.0.get(..4).unwrap_or(key_id.0));
    Some(format!("{name} (key {prefix})"))
}

/// Whether this certificate may sign others: it is a CA.
pub fn is_ca(certificate: &[u8]) -> bool {
    parse(certificate).is_some_and(|parsed| parsed.is_ca())
}

/// The id of the certificate's key. Certificates that this one signs have it as the key id of their issuer.
pub fn subject_key_id(certificate: &[u8]) -> Option<&[u8]> {
    parse(certificate)?.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    })
}

/// The algorithm and the public key of a certificate, as DER. None if the bytes are not a certificate.
pub fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    Some(parse(certificate)?.subject_pki.raw)
}

/// Returns the signed ("to be signed", TBS) part of a certificate.
/// Ignores trailing bytes, such as the trust settings of OpenSSL's `TRUSTED CERTIFICATE`.
fn parse(certificate: &[u8]) -> Option<TbsCertificate<'_>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.tbs_certificate)
}

fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let text = std::str::from_utf8(attribute.as_slice()).ok()?;
    if STRING_TAGS.contains(&attribute.attr_value().tag()) { Some(sanitize_server_text(text)) } else { None }
}

/// `None` before 1970, and for a time that is not in UTC, which RFC 5280 forbids.
fn to_system_time(time: ASN1Time) -> Option<SystemTime> {
    let seconds = u64::try_from(time.timestamp()).ok()?;
    if time.to_datetime().offset().is_utc() { Some(UNIX_EPOCH + Duration::from_secs(seconds)) } else { None }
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
            let (from, until) = validity_period(&self_signed_until(year)).unwrap();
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
        assert_eq!(subject_organizations(certificate.der()), ["os:reader"]);
        assert_eq!(describe_issuer(certificate.der()).as_deref(), Some("defib"));
        assert_eq!(common_name(certificate.der()).as_deref(), Some("defib"));
        assert_eq!(subject_organizations(&self::self_signed_until(2030)), Vec::<String>::new());
        assert_eq!(subject_organizations(b"\x30\x03\x02\x01\x01"), Vec::<String>::new());
    }

    #[test]
    fn teletex_string_is_read_and_trailing_bytes_are_ignored() {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        let name = rcgen::DnValue::TeletexString("cp1".try_into().unwrap());
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let mut der = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec();
        der.extend([0x30, 0x00]);
        assert_eq!(common_name(&der).as_deref(), Some("cp1"));
    }

    #[test]
    fn truncated_or_corrupt_certificate_never_panics() {
        let der = self_signed_until(2030);
        for end in 0..der.len() {
            let _ = not_after(&der[..end]);
            let mut flipped = der.clone();
            flipped[end] ^= 0xff;
            let _ = (not_after(&flipped), subject_organizations(&flipped), subject_organizations(&der[..end]));
        }
        assert_eq!(not_after(b""), None);
    }
}

//! Authorizes calls by the roles in the Organization of the caller's certificate, as Talos does.
//!
//! TLS has already verified the certificate. This module reads only its subject, with a minimal DER parser.

/// May read and change services.
const OPERATOR_ROLE: &str = "os:operator";
/// May do everything.
const ADMIN_ROLE: &str = "os:admin";
/// May read.
const READER_ROLE: &str = "os:reader";
/// May query etcd and take snapshots.
const ETCD_BACKUP_ROLE: &str = "os:etcd:backup";

/// The mutating calls. All other lab calls are read-only.
const MUTATING_CALLS: [&str; 6] = ["ServiceStart", "ServiceStop", "ServiceRestart", "Restart", "Reboot", "Reset"];
/// The calls that require the admin role.
const ADMIN_CALLS: [&str; 1] = ["Reset"];
/// The calls that the etcd backup role may also make.
const ETCD_BACKUP_CALLS: [&str; 3] = ["EtcdStatus", "EtcdMemberList", "EtcdAlarmList"];

pub(super) fn is_mutating(rpc: &str) -> bool {
    MUTATING_CALLS.contains(&rpc)
}

/// Whether a caller with these roles may make this call.
pub(super) fn is_authorized(roles: &[String], rpc: &str) -> bool {
    let allowed_roles: &[&str] = if ADMIN_CALLS.contains(&rpc) {
        &[ADMIN_ROLE]
    } else if is_mutating(rpc) {
        &[OPERATOR_ROLE, ADMIN_ROLE]
    } else if ETCD_BACKUP_CALLS.contains(&rpc) {
        &[READER_ROLE, OPERATOR_ROLE, ADMIN_ROLE, ETCD_BACKUP_ROLE]
    } else {
        &[READER_ROLE, OPERATOR_ROLE, ADMIN_ROLE]
    };
    roles.iter().any(|role| allowed_roles.contains(&role.as_str()))
}

/// Returns the Organizations in the subject of a DER certificate, or none if it cannot be parsed.
pub(super) fn subject_organizations(certificate: &[u8]) -> Vec<String> {
    subject(certificate).map(organizations_in).unwrap_or_default()
}

const SEQUENCE_TAG: u8 = 0x30;
const VERSION_TAG: u8 = 0xa0;
const OID_TAG: u8 = 0x06;
/// The attribute `organizationName`, 2.5.4.10.
const ORGANIZATION_OID: [u8; 3] = [0x55, 0x04, 0x0a];

/// `Certificate { tbs { [version], serial, algorithm, issuer, validity, subject, … }, … }`
fn subject(certificate: &[u8]) -> Option<&[u8]> {
    let (_, certificate, _) = split_der_element(certificate)?;
    let (tag, mut rest, _) = split_der_element(certificate)?;
    if tag != SEQUENCE_TAG {
        return None;
    }
    if rest.first() == Some(&VERSION_TAG) {
        rest = split_der_element(rest)?.2;
    }
    for _ in ["serial", "algorithm", "issuer", "validity"] {
        rest = split_der_element(rest)?.2;
    }
    split_der_element(rest).map(|(_, subject, _)| subject)
}

/// Extracts the Organizations from a name, which is a sequence of sets of (attribute, value) pairs.
fn organizations_in(mut name: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    while let Some((_, mut set, next)) = split_der_element(name) {
        name = next;
        while let Some((_, pair, next)) = split_der_element(set) {
            set = next;
            let Some((OID_TAG, attribute, text)) = split_der_element(pair) else { continue };
            if attribute == ORGANIZATION_OID {
                found.extend(split_der_element(text).and_then(|(_, text, _)| String::from_utf8(text.to_vec()).ok()));
            }
        }
    }
    found
}

/// Splits off the first DER element. Returns its tag, its content and the remaining bytes.
fn split_der_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = bytes.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        // No lab certificate needs more than four length bytes.
        let count = usize::from(first & 0x7f);
        let digits = rest.get(..count).filter(|_| (1..=4).contains(&count))?;
        (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest.get(count..)?)
    };
    Some((tag, rest.get(..length)?, rest.get(length..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(organizations: &[&str]) -> Vec<u8> {
        let mut params = rcgen::CertificateParams::default();
        for organization in organizations {
            params.distinguished_name.push(rcgen::DnType::OrganizationName, *organization);
        }
        let key = rcgen::KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().to_vec()
    }

    #[test]
    fn the_organization_is_the_role() {
        assert_eq!(subject_organizations(&certificate(&["os:operator"])), ["os:operator"]);
        assert_eq!(subject_organizations(&certificate(&[])), [""; 0]);
        assert_eq!(subject_organizations(b"not a certificate"), [""; 0]);
    }

    #[test]
    fn authorizes_calls_by_role() {
        let roles = |text: &str| vec![text.to_owned()];
        let table = [
            ("os:reader", "Version", true),
            ("os:reader", "Logs", true),
            ("os:reader", "ServiceRestart", false),
            ("os:reader", "Reboot", false),
            ("os:operator", "Reboot", true),
            ("os:admin", "Reboot", true),
            ("os:operator", "Reset", false),
            ("os:admin", "Reset", true),
            ("os:operator", "ServiceRestart", true),
            ("os:operator", "ServiceStop", true),
            ("os:admin", "ServiceStart", true),
            ("os:etcd:backup", "Version", false),
            ("os:etcd:backup", "EtcdStatus", true),
            ("os:etcd:backup", "EtcdMemberList", true),
            ("os:etcd:backup", "EtcdAlarmList", true),
            ("os:etcd:backup", "Get", false),
        ];
        for (role, rpc, expected) in table {
            assert_eq!(is_authorized(&roles(role), rpc), expected, "{role} {rpc}");
        }
        assert!(!is_authorized(&[], "Version"));
    }
}

//! Tests valid hypervisor entries and common mistakes.

use defib_formats::yaml::YamlErrors;

use super::*;
use crate::{Config, UnvalidatedConfig};

const FINGERPRINT: &str =
    "AA:BB:CC:DD:EE:FF:00:11:22:33:44:55:66:77:88:99:aa:bb:cc:dd:ee:ff:00:11:22:33:44:55:66:77:88:99";
const SECRET: &str = "11111111-2222-3333-4444-555555555555";

/// A configuration with these keys of one hypervisor, and these lines in a cluster.
fn config_yaml(proxmox: &str, cluster: &str) -> String {
    format!(
        "hypervisors:\n  rack1:\n    proxmox: {{ {proxmox} }}\nclusters:\n  - name: prod\n{cluster}\n    \
         nodes: [{{ name: cp1, address: 192.0.2.1 }}]\n"
    )
}

const VALID_KEYS: &str =
    "endpoints: [https://pve1.example], token-id: defib@pve!watch, token-secret-file: secret, ca-file: ca.pem";

fn parse_config(text: &str) -> Result<Config, YamlErrors> {
    UnvalidatedConfig::new(Path::new("/etc/defib/defib.yaml"), text).into_validated()
}

/// Every problem as `line:column: text`.
fn error_lines(text: &str) -> Vec<String> {
    let YamlErrors(problems) = parse_config(text).unwrap_err();
    problems.iter().map(|problem| format!("{}:{}: {}", problem.line, problem.column, problem.message)).collect()
}

#[test]
fn parses_hypervisor_and_assigns_it_to_clusters() {
    let endpoints = "https://PVE1.example, https://192.0.2.12:443/, \"https://[2001:db8::1]:8007\", \"https://[::1]\"";
    let write_token = "act: { token-id: defib@pve!act, token-secret-file: /run/secrets/act }";
    let keys = VALID_KEYS
        .replace("https://pve1.example", endpoints)
        .replace("ca-file: ca.pem", &format!("fingerprints: [\"{FINGERPRINT}\"]"));
    let config = parse_config(&config_yaml(&format!("{keys}, {write_token}"), "    hypervisor: rack1")).unwrap();
    let hypervisor = config.clusters[0].hypervisor.as_ref().unwrap();
    assert_eq!((config.hypervisors.as_slice(), hypervisor.name.as_str()), ([hypervisor.clone()].as_slice(), "rack1"));
    let ProxmoxConfig { endpoints, read_token, write_token, certificate_trust: trust } = &hypervisor.proxmox;
    let rendered: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
    assert_eq!(rendered, ["pve1.example:8006", "192.0.2.12:443", "[2001:db8::1]:8007", "[::1]:8006"]);
    assert_eq!(
        (read_token.id.as_str(), read_token.secret_file.as_path()),
        ("defib@pve!watch", Path::new("/etc/defib/secret"))
    );
    assert_eq!(write_token.as_ref().unwrap().secret_file, Path::new("/run/secrets/act"));
    let ProxmoxCertificateTrust::Fingerprints(listed) = trust else { panic!("{trust:?}") };
    assert_eq!((listed.len(), listed[0][0], listed[0][31]), (1, 0xaa, 0x99));
    assert_eq!(
        parse_config(&config_yaml(VALID_KEYS, "")).unwrap().clusters[0].hypervisor,
        None,
        "a cluster without `hypervisor` has no hypervisor"
    );
}

#[test]
fn reports_all_errors_with_positions() {
    let errors = error_lines(
        "\
hypervisors:
  rack1:
    proxmox:
      endpoints: [http://pve1.example:8006, pve2, https://pve3:0, https://pve4, https://PVE4:8006]
      token-id: defib!watch
      token-secret-file: secret
      act: { token-id: defib@pve, token-secret-file: secret }
  Rack2:
    proxmox: { token-id: defib@pve!watch, token-secret-file: a, ca-file: a, fingerprints: [\"AA:BB\"] }
  rack3: { vsphere: {} }
clusters:
  - { name: a, hypervisor: rack11, nodes: [{ name: a1, address: 192.0.2.1, vm: 101 }] }
  - name: b
    hypervisor: rack1
    nodes: [{ name: b1, address: 192.0.2.2, vm: 101 }, { name: b2, address: 192.0.2.3, vm: 99 }]
  - { name: c, hypervisor: rack1, nodes: [{ name: c1, address: 192.0.2.4, vm: 101 }] }
  - { name: d, nodes: [{ name: d1, address: 192.0.2.5, vm: 105 }] }
",
    );
    assert_eq!(
        errors,
        [
            "4:7: `proxmox` requires `ca-file` or `fingerprints` to verify the hosts' certificates",
            "4:19: invalid endpoint \"http://pve1.example:8006\"; Proxmox requires TLS, so use https://",
            "4:45: invalid endpoint \"pve2\"; expected a URL such as https://pve1.example:8006",
            "4:51: invalid endpoint \"https://pve3:0\"; expected a URL such as https://pve1.example:8006",
            "4:81: duplicate endpoint pve4:8006 (first used on line 4)",
            "5:17: `token-id` \"defib!watch\" has no realm; expected USER@REALM!NAME, such as defib@pve!watch",
            "7:24: `token-id` \"defib@pve\" has no token name; expected USER@REALM!NAME, such as defib@pve!watch",
            "8:3: invalid value \"Rack2\" for hypervisor name; expected 1 to 63 characters from a-z, 0-9, '.' and '-'",
            "9:14: missing required key `endpoints`",
            "9:91: `fingerprints` cannot be used with `ca-file`; remove one of them",
            "10:10: missing required key `proxmox`",
            "10:12: unknown key `vsphere` in a hypervisor",
            "12:28: unknown hypervisor \"rack11\"; did you mean `rack1`?",
            "15:92: invalid value 99 for `vm`; expected a VM ID such as 101 (Proxmox IDs start at 100)",
            "16:79: duplicate VM 101 on rack1 (first used on line 15)",
            "17:60: `vm` requires `hypervisor` in the same cluster",
        ]
    );
}

#[test]
fn requires_sha256_fingerprint_and_shows_how_to_get_it() {
    let with_fingerprint =
        |fingerprint: &str| VALID_KEYS.replace("ca-file: ca.pem", &format!("fingerprints: [\"{fingerprint}\"]"));
    let sha1 = FINGERPRINT.get(..59).unwrap();
    for (fingerprint, reason) in [
        (sha1, "expected SHA-256, found SHA-1"),
        ("AABB", "expected a SHA-256 fingerprint"),
        ("+A:BB", "expected a SHA-256 fingerprint"),
    ] {
        let errors = error_lines(&config_yaml(&with_fingerprint(fingerprint), ""));
        assert!(errors.len() == 1 && errors[0].contains(reason) && errors[0].contains("openssl x509"), "{errors:?}");
    }
    assert!(parse_config(&config_yaml(&with_fingerprint(FINGERPRINT), "")).is_ok());
}

#[test]
fn reports_inline_secret_without_printing_it() {
    let keys = [
        VALID_KEYS.replace("token-secret-file: secret", &format!("token-secret-file: {SECRET}")),
        VALID_KEYS.replace("token-secret-file: secret", &format!("token-secret: {SECRET}")),
        VALID_KEYS.replace("!watch", &format!("!watch={SECRET}")),
        format!("{VALID_KEYS}, act: {{ token-id: defib@pve!act, secret: {SECRET} }}"),
    ];
    for keys in keys {
        let rendered = parse_config(&config_yaml(&keys, "    hypervisor: rack1")).unwrap_err().to_string();
        assert!(rendered.contains("line 3: token secrets are not allowed in this file"), "{rendered}");
        assert!(!rendered.contains("11111111"), "{rendered}");
    }
    let file = VALID_KEYS.replace("token-secret-file: secret", &format!("token-secret-file: /run/{SECRET}"));
    assert!(parse_config(&config_yaml(&file, "")).is_ok(), "a file name may be a UUID");
}

#[test]
fn rejects_unknown_hypervisor() {
    let errors = error_lines("clusters: [{ name: a, hypervisor: rack1, nodes: [{ name: n, address: 192.0.2.1 }] }]");
    assert_eq!(errors, ["1:35: unknown hypervisor \"rack1\"; define it under `hypervisors`"]);
}

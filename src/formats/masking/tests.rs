//! Tests the masking with invented secrets.

use super::*;

#[test]
fn masks_credentials() {
    let base64_key = "aB3/".repeat(11) + "=";
    for (template, secret) in [
        ("cannot parse postgres://{}@db.example:5432/k3s", "k3s:p@ss/word"),
        ("open root:{}@tcp(db.example:3306)/k3s", "p:ss"),
        ("unknown flag --etcd-s3-secret-key={} in args", "letters"),
        ("k3s server --token {} failed", "letters"),
        (r#"invalid body {"token":"{}"}"#, "letters"),
        (r#"invalid token "{}""#, "letters42"),
        ("host=db password={} port=5432", "'two words'"),
        ("open postgres://{}@db.example", "k3s:1ab/cd"),
        ("open k3s:{}@db.example:3306/k3s", "letters"),
        (r#"invalid port ":{}" after host"#, "letters"),
        ("line 3: auth_pass {}", "letters"),
        ("Authorization: Bearer {}", "abcdefghij"),
        ("cannot verify {} now", "eyJhbGci.eyJzdWIi.c2ln"),
        ("cannot join with {}", "abcdef.abcdefghijklmnop"),
        ("cannot join with {}", "K10ab::server:letters"),
        ("token: {}", "letters"),
        ("[kubelet error] token: {}", "letters"),
        ("failed to use token: {}", "sixteenormoreletters"),
        ("invalid config: user:   token: {}", "letters"),
        (r"users:\n  secret: {}\n", "letters"),
        ("kind: Config clientSecret: {} name: a", "letters"),
        ("api_key: {}", "letters"),
        ("client_secret: |   {} next", "letters"),
        (r#"token = "{}""#, "two words"),
        (r#"body "{\"secret\": \"{}\"}""#, "two words"),
        (r#"{"name":"DB_PASSWORD","value":"{}"}"#, "letters"),
        ("{Name:ENCRYPTION_KEY,Value:{},}", "letters"),
        ("env DB_PASS={} start", "letters"),
        ("env SECRET_KEY_BASE={} start", "letters"),
        ("start --oidc-client-secret {} failed", "letters"),
        ("unexpected {}", &"aB3/".repeat(16)),
        ("bad aescbc key {}", &base64_key),
        ("bad block -----BEGIN EC PRIVATE KEY-----{}", " MHcC AQEE"),
    ] {
        assert_eq!(mask_line(&template.replace("{}", secret)), template.replace("{}", MASK));
    }
}

#[test]
fn keeps_ordinary_errors() {
    for line in [
        "failed to get token: connection refused",
        r#"secret "k3s-serving" not found"#,
        "open /var/lib/rancher/k3s/server/cred/passwd: no such file or directory",
        "open /etc/kubernetes/pki/apiserver-kubelet-client.key: no such file or directory",
        "unrecognized feature gate: LegacyServiceAccountTokenNoAutoGeneration",
        "invalid bearer token, service account token has expired",
        r#"Get "https://192.0.2.1:6443/api/v1/users/a@b": EOF"#,
        "failed to list *core.Secret: unable to transform key",
        "error: invalid token: signature is invalid",
        "GET /apis/flowcontrol/v1beta3/prioritylevelconfigurations/exempt/status failed",
        "member 8e9e05c52164694d has already been bootstrapped",
    ] {
        assert_eq!(mask_line(line), line);
    }
}

#[test]
fn masks_secrets_that_span_lines() {
    let body = "abc/".repeat(16);
    let begin = "t1 -----BEGIN PRIVATE KEY-----";
    let end = "t4 -----END PRIVATE KEY-----";
    for (text, expected) in [
        (
            format!("{begin}\nt2 {body}\nlease renewed\nt3 AQ==\n{end}\nnext"),
            format!("{begin}\nt2 ***\nlease renewed\nt3 ***\n{end}\nnext"),
        ),
        (format!("t2 {body}\nt3 AQ==\n{end}"), format!("t2 ***\nt3 ***\n{end}")),
        (format!("{begin}\n{{\"log\":\"AQ==\\n\"}}"), format!("{begin}\n{{\"log\":\"***\\n\"}}")),
        ("a:\n  secret: |\n    x y\n    z\n  b: c".into(), "a:\n  secret: |\n    ***\n    ***\n  b: c".into()),
        ("- name: DB_PASS\n  value: x y".into(), "- name: DB_PASS\n  value: ***".into()),
        ("- name: PORT\n  value: 80".into(), "- name: PORT\n  value: 80".into()),
    ] {
        assert_eq!(SecretMasker::default().mask_text(&text), expected);
    }
}

#[test]
fn masks_known_values_even_if_they_are_truncated() {
    let mut masker = SecretMasker::default();
    ["grüße aus köln", "one-long-value-of-a-file", "short"].into_iter().for_each(|value| masker.add_secret(value));
    assert_eq!(
        masker.mask_text("sent grüße aus köln, short, one-long and one-long-value-of-a…"),
        "sent ***, short, one-long and ***…"
    );
}

#[test]
fn masks_short_passwords_in_their_usual_places() {
    for template in [
        "exec etcdctl --user root:{} endpoint health",
        "curl -u admin:{} https://db.example",
        "mysql -h db -u k3s -p{} failed",
        "parsing [haproxy.cfg:31] : stats auth admin:{}",
        r#"bad config {"auths":{"registry.example":{"auth":"{}"}}}"#,
        "header Cookie: {}",
        "headers map[X-Vault-Token:[{}]]",
        r#"Get "https://config.example/cp.yaml?key={}": EOF"#,
        "tailscale up --authkey={}",
        "bgp_peers=192.0.2.1:65000:{}:false",
        "cannot parse AGE-SECRET-KEY-{}",
    ] {
        assert!(!mask_line(&template.replace("{}", "justletters")).contains("justletters"), "{template}");
    }
}

#[test]
fn masks_nearly_every_random_token_without_a_name() {
    let mut state = 1_u64;
    let mut token = |alphabet: &str, length: usize| {
        String::from_iter((0..length).map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            char::from(alphabet.as_bytes()[(state >> 33) as usize % alphabet.len()])
        }))
    };
    let lowercase = String::from_iter(('a'..='z').chain('0'..='9'));
    let both_cases = String::from_iter(lowercase.chars().chain('A'..='Z'));
    for (alphabet, length) in
        [(&both_cases, 24), (&format!("{both_cases}-_"), 36), (&format!("{both_cases}+/"), 40), (&lowercase, 40)]
    {
        let tokens = Vec::from_iter((0..200).map(|_| token(alphabet, length)));
        let missed = tokens.iter().filter(|token| mask_line(&format!("got 401 for {token}")).contains(*token)).count();
        assert!(missed <= 10, "{missed} of 200 tokens of {length} characters");
    }
}

#[test]
fn keeps_identifiers_useful() {
    for line in [
        "pod 9c3734df-116d-4691-81fa-318e7eee4d56 of coredns-668d6bf9bc-x7k2p",
        "cipher TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 and gates CSIMigrationvSphereComplete,ServiceAccountTokenJTI",
        "open /dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_drive-scsi0",
        "saved lab-2027-01-08T15-35-12Z.db in /var/lib/etcd/defib-old-20270108T152501Z",
        "holder cp1_9c3734df-116d-4691-81fa-318e7eee4d56",
    ] {
        assert_eq!(mask_line(line), line);
    }
    let id = "3f".repeat(32);
    assert_eq!(mask_line(&format!("containerd://{id} has key {id}")), "containerd://3f3f3f3f3f3f3*** has key ***");
}

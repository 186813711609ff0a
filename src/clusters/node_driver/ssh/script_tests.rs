//! Runs the real node script with a `PATH` in which every program that touches the node only records its arguments.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use super::installation::NODE_SCRIPT;
use super::session::REQUEST_BYTES;

/// Replaces the programs. `timeout` runs its command without a limit.
const RECORDING_FUNCTIONS: &str = r#"
timeout() { [ "$1" != -k ] || shift 2; shift; "$@"; }
record() { echo "$*" >> calls; }
for program in curl date df find ip journalctl ls pkill tail touch uname; do
  eval "$program() { record $program \"\$@\"; }"
done
crictl() { record crictl "$@"; echo ID; }
systemctl() { record systemctl "$@"; case $* in *-p\ LoadState) echo LoadState=loaded ;; esac; }
"#;
const READING_VERBS: [&str; 4] = ["component-log", "last-container", "pod-log", "unit-log"];
const CHANGING_VERBS: [&str; 3] = ["start", "restart", "stop-container"];

// The script's statuses for a refused request.
const INVALID: u8 = 64;
const UNAVAILABLE: u8 = 69;
const FORBIDDEN: u8 = 77;

/// Returns a shell that runs the script in `dir`, after these textual replacements.
fn script_command(dir: &Path, role: &str, replacements: &[(&str, &str)]) -> Command {
    let path_line = NODE_SCRIPT.lines().find(|line| line.starts_with("export PATH=")).unwrap();
    let mut script = NODE_SCRIPT.replace(path_line, RECORDING_FUNCTIONS);
    for (from, to) in replacements {
        assert!(script.contains(from), "{from}");
        script = script.replace(from, to);
    }
    for program in ["head", "grep", "timeout"] {
        let installed = ["/usr/bin", "/bin"].map(|dir| Path::new(dir).join(program));
        symlink(installed.iter().find(|path| path.exists()).unwrap(), dir.join(program)).unwrap();
    }
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &script, "defib-node", role]).env("PATH", dir).current_dir(dir);
    command
}

/// Returns the status of each request, and the recorded calls.
fn run_requests(role: &str, replacements: &[(&str, &str)], requests: &[String]) -> (Vec<u8>, Vec<String>) {
    let dir = tempfile::tempdir().unwrap();
    // `T` is the tag that the script repeats around each response.
    let input = Vec::from_iter(requests.iter().map(|request| format!("{:REQUEST_BYTES$}", format!("T {request}"))));
    std::fs::write(dir.path().join("input"), input.concat()).unwrap();
    // A pattern in a request would expand to these names.
    for name in ["etcd", "kubelet.service"] {
        std::fs::write(dir.path().join(name), "").unwrap();
    }
    let stdin = std::fs::File::open(dir.path().join("input")).unwrap();
    let output = script_command(dir.path(), role, replacements).stdin(stdin).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let statuses = Vec::from_iter(stdout.lines().filter_map(|line| line.strip_prefix("T end ")?.parse().ok()));
    assert_eq!(statuses.len(), requests.len(), "{stdout}");
    let calls = std::fs::read_to_string(dir.path().join("calls")).unwrap_or_default();
    (statuses, calls.lines().map(str::to_owned).collect())
}

/// Runs shell commands in `dir` after the script's definitions, with the real programs. Returns their stdout.
fn run_with_script_functions(dir: &Path, commands: &str) -> String {
    let (definitions, _) = NODE_SCRIPT.split_once("\nwhile request=").unwrap();
    let script = format!("{definitions}\n{commands}");
    let output = Command::new("/bin/sh").args(["-c", &script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn unlisted_verbs_and_names_run_nothing() {
    let words = [
        "",
        "*",
        "etc?",
        "*.service",
        "--help",
        "../../etc/shadow",
        "ssh.service",
        "$(touch${IFS}x)",
        "`touch`",
        ";touch",
        "etcd;touch",
        "kubelet.service|touch",
        "'\"",
        "!",
        "=",
        "(",
        "%s%n",
        "touch",
        "change_state",
        "$UNITS",
        "\\",
    ];
    let verbs = [""].iter().chain(&READING_VERBS).chain(&CHANGING_VERBS);
    let mut requests = Vec::from_iter(verbs.flat_map(|verb| words.map(|word| format!("{verb} {word}"))));
    requests.extend(["restart etcd.service", "stop-container kube-proxy"].map(str::to_owned));
    let (statuses, calls) = run_requests("operator", &[], &requests);
    assert_eq!((BTreeSet::from_iter(statuses), calls), ([INVALID].into(), Vec::new()));
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(64))]

    /// Also covers the tag, line breaks, and requests of the wrong length.
    #[test]
    fn random_input_runs_nothing(
        input in r#"(touch|restart |unit-log |stop-container |\$\(|[`;|&<>()*'"\\% \t\n\x00-]){0,150}"#,
    ) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("input"), format!("{input:REQUEST_BYTES$}")).unwrap();
        let mut command = script_command(dir.path(), "operator", &[]);
        let count_files = || std::fs::read_dir(&dir).unwrap().count();
        let files_before = count_files();
        let output = command.stdin(std::fs::File::open(dir.path().join("input")).unwrap()).output().unwrap();
        proptest::prop_assert!(output.status.success());
        // A recorded call or a redirection would create a file.
        proptest::prop_assert_eq!(count_files(), files_before);
    }
}

#[test]
fn only_the_operator_role_changes_the_node() {
    let requests = ["start haproxy.service", "restart k3s.service ssh.service", "stop-container kube-vip", "reboot"];
    let requests = requests.map(str::to_owned);
    let all_requests = [
        &requests[..],
        &["announce 192.0.2.1", "remove-vip 192.0.2.1", "restart-rke2", "renew-certificates"].map(str::to_owned),
    ]
    .concat();
    for role in ["reader", "", "admin"] {
        assert_eq!(run_requests(role, &[], &all_requests), (vec![FORBIDDEN; all_requests.len()], Vec::new()));
    }
    let (statuses, calls) = run_requests("operator", &[], &requests);
    let changes = Vec::from_iter(calls.iter().filter(|call| call.contains("--no-block") || call.contains(" stop ")));
    let expected = [
        "systemctl start --no-block haproxy.service",
        "systemctl restart --no-block k3s.service",
        "crictl --timeout 10s stop --timeout 10 ID",
        "systemctl reboot --no-block",
    ];
    assert_eq!(statuses, [0; 4]);
    assert_eq!(changes, expected);
}

#[test]
fn only_a_restart_of_haproxy_kills_the_service() {
    let requests = ["start haproxy.service", "restart kubelet.service", "restart haproxy.service"].map(str::to_owned);
    let (_, calls) = run_requests("operator", &[], &requests);
    let changes = Vec::from_iter(calls.iter().filter(|call| call.contains(" --")));
    let expected = [
        "systemctl start --no-block haproxy.service",
        "systemctl restart --no-block kubelet.service",
        "systemctl kill --signal=KILL haproxy.service",
        "systemctl restart --no-block haproxy.service",
    ];
    assert_eq!(changes, expected);
}

#[test]
fn rke2_is_restarted_only_after_its_etcd_was_killed() {
    let requests = ["restart-rke2".to_owned()];
    let (statuses, calls) = run_requests("operator", &[], &requests);
    assert_eq!(statuses, [0]);
    assert!(calls[0].starts_with("pkill -KILL --ns "), "{calls:?}");
    assert_eq!(calls.last().unwrap(), "systemctl restart --no-block rke2-server.service");
    assert_eq!(run_requests("operator", &[("limited pkill", "false")], &requests), (vec![UNAVAILABLE], Vec::new()));
}

#[test]
fn refuses_without_systemd_crictl_or_a_safe_kill_mode() {
    let replacements = [("/run/systemd/system", "missing"), ("crictl()", "unused()")];
    let requests = ["version", "containers", "restart containerd.service"].map(str::to_owned);
    let (statuses, calls) = run_requests("operator", &replacements, &requests);
    assert_eq!(statuses, [UNAVAILABLE; 3]);
    assert!(calls.iter().all(|call| call.starts_with("systemctl show")), "{calls:?}");
}

#[test]
fn exits_when_idle() {
    let dir = tempfile::tempdir().unwrap();
    let replacements = [("IDLE_SECONDS=120", "IDLE_SECONDS=0.1"), ("timeout()", "unused()")];
    let mut child = script_command(dir.path(), "reader", &replacements).stdin(Stdio::piped()).spawn().unwrap();
    let _open_stdin = child.stdin.take();
    assert!(child.wait().unwrap().success());
}

#[test]
fn certificates_verb_prints_only_paths_and_dates() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let create_files_and_run = r#"
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -days 3 -keyout key -out crt 2> /dev/null
        cat key crt > both
        printf ' client-certificate-data: %s\n client-key-data: %s\n' $(base64 -w 0 crt) $(base64 -w 0 key) > a.conf
        CERTIFICATES='*' CONFIGS=missing; printf %-64s 'T certificates' |"#;
    let request_loop = &NODE_SCRIPT[NODE_SCRIPT.find("\nwhile request=").unwrap()..];
    let stdout = run_with_script_functions(dir.path(), &format!("{create_files_and_run}{request_loop}"));
    let keys = BTreeSet::from_iter(stdout.lines().filter_map(|line| line.split('=').next()));
    assert_eq!(keys, ["", "T begin", "T end 0", "file", "notAfter", "notBefore"].into());
    let files = super::responses::parse_certificate_files(&stdout);
    assert_eq!(Vec::from_iter(files.iter().map(|file| &file.path)), ["a.conf", "both", "crt"]);
}

#[test]
fn certificates_verb_follows_paths_in_configuration_files() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let create_files_and_run = r#"
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -days 3 -keyout key -out listed.crt 2> /dev/null
        for name in custom.crt haproxy.pem unused.crt ca-certificates.crt; do cp listed.crt $name; done
        printf "    - --flag=$PWD/%s.crt\n" listed custom missing ca-certificates > manifest
        printf "  bind :443 ssl crt $PWD/haproxy.pem\n  # crt $PWD/unused.crt\n" > haproxy.cfg
        CERTIFICATES=$PWD/listed.crt CONFIGS='manifest *.cfg'; read_state certificates"#;
    let files = super::responses::parse_certificate_files(&run_with_script_functions(dir.path(), create_files_and_run));
    let names = Vec::from_iter(files.iter().filter_map(|file| file.path.rsplit('/').next()));
    assert_eq!(names, ["custom.crt", "haproxy.pem", "listed.crt"]);
}

#[test]
fn certificate_with_several_paths_is_listed_under_the_standard_one() {
    let dir = tempfile::tempdir().unwrap();
    let commands = r#"mkdir ssl; ln -s ssl pki; ln -s ssl tls; touch ssl/ca.crt ssl/custom.pem; openssl() { :; }
        printf -- "- --flag=$PWD/%s\n" ssl/ca.crt ssl/custom.pem tls/custom.pem > manifest
        CERTIFICATES="$PWD/pki/*.crt" CONFIGS=manifest; read_state certificates | sed -n "s,^file=$PWD/,,p""#;
    assert_eq!(run_with_script_functions(dir.path(), commands), "pki/ca.crt\nssl/custom.pem\n");
}

#[test]
fn kubespray_files_configure_the_kubelet() {
    let dir = tempfile::tempdir().unwrap();
    let commands = r#"echo 'maxPods: 1' > kubelet-config.yaml; echo 'ARGS="--v=2"' > kubelet.env
        CONFIGS=$(printf '%s\n' $KUBELET_CONFIGS | sed -n 's,^/etc/kubernetes,.,p'); read_state configs"#;
    let stdout = run_with_script_functions(dir.path(), commands);
    let [kubelet] = &super::component_report::parse_configs(&stdout, super::Platform::Kubeadm, 0)[..] else {
        panic!("{stdout}")
    };
    assert_eq!((kubelet.checksum.len(), kubelet.option_names.contains("maxPods")), (8, true), "{stdout}");
}

#[test]
fn log_verbs_read_only_regular_log_files() {
    let link_file = "ln -sf $PWD/other/0.log $pod/0.log; ln -sf $PWD/other/0.log $RKE2/logs/kubelet.log";
    let link_after_check = format!(r#"realpath() {{ command realpath "$1"; {link_file}; }}"#);
    for (setup, expected_logs) in [
        ("", 3),
        ("mv pods moved; ln -s moved pods", 3),
        (link_file, 0),
        (&link_after_check, 0),
        ("rm -r $pod $RKE2/logs; ln -s $PWD/other $pod; ln -s $PWD/other $RKE2/logs", 0),
        ("rm $pod/0.log $RKE2/logs/*; mkfifo $pod/0.log $RKE2/logs/kubelet.log", 0),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let commands = format!(
            r#"POD_LOGS=$PWD/pods RKE2=$PWD/agent pod=pods/kube-system_etcd-cp1_1/etcd; mkdir -p $pod $RKE2/logs other
            echo logged | tee $pod/0.log > $RKE2/logs/kubelet.log; echo secret | tee other/0.log > other/kubelet.log
            {setup}
            for verb in pod-log component-log rke2-kubelet-log; do read_state $verb etcd; done 2>&1 < /dev/null; true"#
        );
        let stdout = run_with_script_functions(dir.path(), &commands);
        assert!(!stdout.contains("secret") && stdout.matches("logged").count() == expected_logs, "{setup}: {stdout}");
    }
}

#[test]
fn metrics_include_each_filesystem_that_etcd_uses() {
    let dir = tempfile::tempdir().unwrap();
    let manifest = r#"
    - --data-dir=/disk/data
    - "--wal-dir=/disk/wal"
    # - --data-dir=/disk/old
  - hostPath:
      path: /etc/kubernetes/pki/etcd
  - hostPath:
      path: /disk/volume
"#;
    std::fs::write(dir.path().join("etcd.yaml"), manifest).unwrap();
    // All other directories are on the root filesystem.
    let commands = r#"echo ETCD_DATA_DIR=/disk/service > etcd.env; ETCD_CONFIGS='etcd.yaml etcd.env'
        limited() { "$@"; }
        df() {
          for dir; do
            case $dir in /disk/* | /etc/* | */db/etcd) ;; *) dir=/ ;; esac
            echo "device 100 100 0 100% $dir"
          done | sed 's,rancher/[^/]*,rancher/k3s,'
        }
        print_disk_usage"#;
    let output = super::tests::REQUIRED_METRICS.to_owned() + &run_with_script_functions(dir.path(), commands);
    let sent_at = std::time::UNIX_EPOCH;
    let round_trip = std::time::Duration::ZERO;
    let metrics = super::responses::parse_metrics(&output, super::Platform::Kubeadm, sent_at, round_trip).unwrap();
    let mount_points = Vec::from_iter(metrics.filesystems.iter().map(|filesystem| filesystem.mount_point.as_str()));
    let expected = "/ /disk/data /disk/service /disk/volume /disk/wal /var/lib/rancher/k3s/server/db/etcd";
    assert_eq!(mount_points.join(" "), expected);
}

#[test]
fn configs_response_has_option_names_but_no_values() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("rke2")).unwrap();
    let manifest = r#"
  - command:
    - --token=--letters
    - --token="a --letters"
    - --token='a --letters'
    # - --old
    args: ["--token=a"]
    env:
    - name: TOKEN
      value: "--letters"
    - value: --letters
    image: etcd:3.6
"#;
    std::fs::write(dir.path().join("etcd.yaml"), manifest).unwrap();
    std::fs::write(dir.path().join("rke2/config.yaml"), "token: --letters\netcd-arg:\n  - key=--letters\n").unwrap();
    let stdout = run_with_script_functions(dir.path(), "CONFIGS='./*.yaml ./*/config.yaml'; read_state configs");
    assert!(!stdout.contains("letters"), "{stdout}");
    let [rke2, etcd] = &super::component_report::parse_configs(&stdout, super::Platform::Rke2, 0)[..] else {
        panic!("{stdout}")
    };
    assert_eq!(Vec::from_iter(&rke2.option_names), ["etcd-arg", "token"]);
    assert_eq!(Vec::from_iter(&etcd.option_names), ["--token"]);
    assert_eq!((&*etcd.image, etcd.checksum.len()), ("etcd:3.6", 4));
}

#[test]
fn facts_response_has_no_content_of_a_file() {
    use defib_engine::observation::SettingName::{File, KubeletCgroupDriver, RuntimeCgroupDriver};
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("k")).unwrap();
    std::fs::write(dir.path().join("k/sa.key"), "letters").unwrap();
    std::fs::write(dir.path().join("kubelet.yaml"), "token: letters\ncgroupDriver: systemd\n").unwrap();
    std::fs::write(dir.path().join("config.toml"), "# SystemdCgroup = true\n").unwrap();
    let commands = "KUBERNETES=k CONTAINERD=. KUBELET_CONFIGS=kubelet.yaml; print_settings 2>&1; list_other_files";
    let stdout = run_with_script_functions(dir.path(), commands);
    assert!(!stdout.contains("letters"), "{stdout}");
    let settings = super::facts::parse_settings(&stdout, defib_engine::time::UnixMs(0));
    let value = |name| settings.iter().find(|setting| setting.name == name).map(|setting| setting.value.as_str());
    assert_eq!([KubeletCgroupDriver, RuntimeCgroupDriver].map(value), [Some("systemd"), Some("cgroupfs")]);
    assert_eq!(value(File("k/sa.key".to_owned())).map(str::len), Some(4), "{stdout}");
}

#[test]
fn manifest_restored_with_its_old_modification_time_counts_as_changed() {
    for manifest_dir in ["kubeadm", "rke2/pod-manifests"] {
        let dir = tempfile::tempdir().unwrap();
        let commands = format!(
            "MANIFESTS=kubeadm RKE2=rke2; systemctl() {{ :; }}; limited() {{ \"$@\"; }}
            read_state maintenance; echo restored
            mkdir -p {manifest_dir}; touch -t 200001010000 {manifest_dir}/etcd.yaml {manifest_dir}
            read_state maintenance"
        );
        let stdout = run_with_script_functions(dir.path(), &commands);
        let (before, after) = stdout.split_once("restored").unwrap();
        assert!(!before.contains("changed=") && after.contains("changed=yes"), "{stdout}");
    }
}

#[test]
fn moved_manifest_directory_counts_as_missing_manifests() {
    let dir = tempfile::tempdir().unwrap();
    let commands = r#"MANIFESTS=moved RKE2=rke2; systemctl() { false; }; limited() { "$@"; }; read_state maintenance"#;
    let stdout = run_with_script_functions(dir.path(), commands);
    assert!(stdout.contains("missing=kube-apiserver\n"), "{stdout}");
}

/// A failed check must not end the later ones. Missing files stand in for the failing endpoints.
#[test]
fn watch_repeats_both_health_checks_with_new_and_old_curl() {
    if !defib_harness::has_program_or_skip("curl") {
        return;
    }
    let old_curl = r#"curl() { [ "$2" != --rate ] && command curl "$@"; }"#;
    let has_rate = Command::new("curl").args(["--rate", "1", "--version"]).output().unwrap().status.success();
    // The fallback pauses after each of its curl processes.
    for (curl_function, expected_pauses) in [("", if has_rate { 0 } else { 2 }), (old_curl, 2)] {
        let dir = tempfile::tempdir().unwrap();
        let commands = format!(
            r#"IDLE_SECONDS=1 POLL_SECONDS=1; sleep() {{ echo pause >&2; }}; {curl_function}
            KUBELET_HEALTH="$CURL_OPTIONS file://$PWD/kubelet" CONTAINERD_HEALTH="$CURL_OPTIONS file://$PWD/containerd"
            (poll_health) 2>&1 > /dev/null | grep -oE '[a-z]+$'"#
        );
        let output = run_with_script_functions(dir.path(), &commands);
        assert_eq!(output.replace("pause\n", ""), "kubelet\ncontainerd\n".repeat(2));
        assert_eq!(output.matches("pause").count(), expected_pauses);
    }
}

#[test]
fn announces_only_an_address_of_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let commands = r#"role=operator; limited() { "$@"; }; timeout() { shift; "$@"; }; arping() { echo "$*"; return 1; }
        ip() { printf '%s\n' '2: eth0    inet 192.0.2.10/24 brd 192.0.2.255' '3: eth1    inet 192.0.2.1/32 scope'; }
        for name in 192.0.2.1 192.0.2.2 192.0.2.255 '192.0.2.*' -h ''; do
          change_state announce "$name"; echo "status $?"
        done"#;
    let stdout = run_with_script_functions(dir.path(), commands);
    assert!(stdout.starts_with("-U -c 3 -I eth1 192.0.2.1\nstatus 0\n"), "{stdout}");
    assert_eq!((stdout.matches("-U").count(), stdout.matches("status 64").count()), (1, 5), "{stdout}");
}

#[test]
fn never_removes_an_address_that_may_be_the_nodes_own() {
    let dir = tempfile::tempdir().unwrap();
    let commands = r#"role=operator
        limited() {
          case $* in
            *'address show'*) printf '2: %s inet 192.0.2.%s scope global %s forever\n' eth0 10/24 '' eth0 2/24 '' \
              eth0 3/32 dynamic eth0 4/32 '' eth0 5/32 '' eth0 6/32 '' eth1 7/32 '' eth1 8/32 '' \
              eth2 9/32 '' eth2 11/24 '' eth2 1/32 '' ;;
            ss*.4 | *route*.5) echo used ;;
            ss*.6) return 1 ;;
            *' del '*) echo "$*" ;;
            *'^kube-vip$'*) echo ID ;;
          esac
        }
        timeout() { echo "$*"; }
        for name in $(seq -f 192.0.2.%g 12) '192.0.2.*' eth0 -h ''; do
          change_state remove-vip "$name"; echo "status $?"
        done"#;
    let stdout = run_with_script_functions(dir.path(), commands);
    let expected = "ip address del 192.0.2.1/32 dev eth2\n8 crictl --timeout 5s stop --timeout 2 ID\nstatus 0\n";
    assert!(stdout.starts_with(expected) && stdout.matches(" stop ").count() == 1, "{stdout}");
    assert_eq!((stdout.matches(" del ").count(), stdout.matches("status 64").count()), (1, 15), "{stdout}");
}

/// Runs the renewal in a directory like `/etc/kubernetes`, after `setup`. Prints the status, the calls and the backup.
fn renew_certificates_after(setup: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let commands = format!(
        r#"role=operator KUBERNETES=$PWD; mkdir -p pki/etcd; touch calls admin.conf
        for name in ca etcd/ca apiserver; do touch pki/$name.crt pki/$name.key; done; ln -s missing pki/apiserver.old
        timeout() {{ shift; "$@"; }}; xargs() {{ :; }}; curl() {{ :; }}; kubeadm() {{ echo "kubeadm $*" >> calls; }}
        crictl() {{ case $1 in ps) echo "$6" ;; inspect) echo "$mounts" ;; *) echo "stop $6" >> calls ;; esac; }}
        mounts=; {setup}
        change_state renew-certificates ''; echo "status $?"; cat calls
        for file in tmp/*.tar; do [ ! -f "$file" ] || {{ stat -c %a "$file"; tar -tf "$file" | sort; }}; done"#
    );
    run_with_script_functions(dir.path(), &commands)
}

#[test]
fn printed_undo_command_restores_the_old_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let renewal = "role=operator KUBERNETES=$PWD; mkdir pki; echo old > pki/apiserver.crt
        timeout() { shift; \"$@\"; }; curl() { :; }; crictl() { :; }; restart_containers() { :; }
        kubeadm() { echo new > pki/apiserver.crt; }; change_state renew-certificates ''";
    let text = super::describe_renewal_undo(&run_with_script_functions(dir.path(), renewal));
    let undo = text.split('`').nth(1).unwrap().replace("/etc/kubernetes", ".");
    let commands = format!("cat pki/apiserver.crt; {undo}; cat pki/apiserver.crt");
    assert_eq!(run_with_script_functions(dir.path(), &commands), "new\nold\n");

    let unexpected = "saved in /tmp/defib-certificates-1; false.tar";
    assert_eq!(super::describe_renewal_undo(unexpected), unexpected);
}

#[test]
fn renewal_saves_the_old_certificates_and_does_not_restart_etcd() {
    let stdout = renew_certificates_after("");
    let expected = [
        "status 0",
        "kubeadm certs renew all",
        "stop ^(kube-apiserver)$",
        "stop ^(kube-controller-manager|kube-scheduler)$",
        "600",
        "admin.conf",
        "pki/apiserver.crt",
        "pki/apiserver.key",
    ];
    assert_eq!(Vec::from_iter(stdout.lines().skip(1)), expected);
}

#[test]
fn renewal_restarts_only_a_kube_vip_that_mounts_a_renewed_kubeconfig() {
    for (file, is_restarted) in [("admin.conf", true), ("super-admin.conf", true), ("kube-vip.conf", false)] {
        let mounts = format!("\"containerPath\": \"/admin.conf\",\n\"hostPath\": \"/etc/kubernetes/{file}\",");
        let stdout = renew_certificates_after(&format!("mounts='{mounts}'"));
        assert_eq!(stdout.contains("|kube-scheduler|kube-vip)$\n"), is_restarted, "{stdout}");
    }
}

#[test]
fn renewal_stops_at_a_missing_ca_key_or_a_failure() {
    assert_eq!(renew_certificates_after("rm pki/etcd/ca.key"), "the node has no pki/etcd/ca.key\nstatus 69\n");
    assert_eq!(renew_certificates_after("tar() { return 2; }"), "status 2\n");
    let stdout = renew_certificates_after("kubeadm() { echo broken; return 1; }");
    assert!(stdout.starts_with("broken\nstatus 1\n600\n"), "{stdout}");
    let stdout = renew_certificates_after("crictl() { return 1; }");
    assert!(stdout.contains("could not restart the static pods; restart them manually\nstatus 1\n"), "{stdout}");
}

//! What a backup needs outside defib: SeaweedFS as the bucket, with curl as its client, and the `age` program.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use defib_lab::Lab;
use serde_json::json;

use crate::support::{run_successfully, user_command_on_defib_host, wait_until};

const BUCKET_URL: &str = "http://127.0.0.1:8333/backups";
/// The space shows that names are encoded.
pub(crate) const PREFIX: &str = "etcd%20backups/";

/// Creates `key.txt`, and returns its public key.
pub(crate) fn generate_age_key(dir: &Path) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", "age-keygen -o key.txt && age-keygen -y key.txt"]).current_dir(dir);
    run_successfully(command).trim().to_owned()
}

/// Listens on the loopback of the defib host. Killed when dropped.
pub(crate) struct SeaweedFs {
    lab: Lab,
    dir: PathBuf,
    secret: String,
    server: Option<Child>,
}

impl SeaweedFs {
    pub(crate) fn start(lab: &Lab) -> SeaweedFs {
        let dir = lab.layout().run_dir().join("seaweedfs");
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir(&dir).unwrap();
        let secret = [(); 3].map(|()| defib_system::private_files::random_name_suffix()).concat();
        let credentials = json!([{ "accessKey": "defib-test", "secretKey": secret }]);
        let config = json!({ "identities": [{ "name": "defib", "credentials": credentials, "actions": ["Admin"] }] });
        std::fs::write(dir.join("s3.json"), config.to_string()).unwrap();
        std::fs::write(dir.join("secret"), &secret).unwrap();
        let mut bucket = SeaweedFs { lab: lab.clone(), dir, secret, server: None };
        bucket.resume();
        bucket
    }

    /// The value of `s3` in defib.yaml.
    pub(crate) fn config(&self) -> String {
        format!(
            "{{ endpoint: \"http://127.0.0.1:8333\", bucket: backups, prefix: etcd backups, access-key-id: defib-test, \
             secret-key-file: {} }}",
            self.secret_file().display()
        )
    }

    pub(crate) fn secret_file(&self) -> PathBuf {
        self.dir.join("secret")
    }

    pub(crate) fn resume(&mut self) {
        let weed = defib_lab::provide_seaweedfs(&|line| println!("{line}")).unwrap();
        // SeaweedFS leaves sockets in /tmp.
        let line = format!(
            "mount -t tmpfs tmpfs /tmp && exec {} server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
             -master.volumeSizeLimitMB=1024 -volume.max=100 -s3 -s3.config=s3.json >> log 2>&1",
            weed.display()
        );
        let mut command = user_command_on_defib_host(&self.lab, &self.dir, Path::new("unshare"));
        self.server = Some(command.args(["--mount", "sh", "-c", &line]).stdin(Stdio::null()).spawn().unwrap());
        wait_until("SeaweedFS stores objects", Duration::from_secs(120), || {
            let _ = self.curl("", &["-X", "PUT"]).output();
            self.curl("/ready", &["-X", "PUT", "--data-binary", "x"]).output().unwrap().status.success()
        });
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            server.kill().unwrap();
            server.wait().unwrap();
        }
    }

    fn curl(&self, path: &str, arguments: &[&str]) -> Command {
        let mut command = user_command_on_defib_host(&self.lab, &self.dir, Path::new("curl"));
        command.args(["-sSf", "--max-time", "120", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
        command.args([
            "--user",
            &format!("defib-test:{}", self.secret),
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]);
        command.args(arguments).arg(format!("{BUCKET_URL}{path}"));
        command
    }

    pub(crate) fn put(&self, name: &str, text: &str) {
        let arguments = ["-X", "PUT", "-H", "content-type: application/octet-stream", "--data-binary", text];
        run_successfully(self.curl(&format!("/{PREFIX}{name}"), &arguments));
    }

    pub(crate) fn download(&self, name: &str, file: &Path) {
        run_successfully(self.curl(&format!("/{PREFIX}{name}"), &["--output", file.to_str().unwrap()]));
    }

    /// Returns the names under the prefix, sorted.
    pub(crate) fn objects(&self) -> Vec<String> {
        self.names("?list-type=2")
    }

    pub(crate) fn unfinished_uploads(&self) -> Vec<String> {
        self.names("?uploads=")
    }

    fn names(&self, query: &str) -> Vec<String> {
        let listing = run_successfully(self.curl(query, &[]));
        let names = listing.split("<Key>etcd backups/").skip(1).map(|rest| rest.split('<').next().unwrap().to_owned());
        names.collect()
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        self.kill();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

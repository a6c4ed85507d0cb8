//! A PostgreSQL server in a temporary directory, on loopback.

use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// A running server. Dropping it stops the server and deletes its files.
pub struct Server {
    directory: TempDir,
    /// The port that it listens on.
    pub port: u16,
    options: String,
    pooler: Option<Child>,
}

impl Server {
    /// Killed processes keep the system's file cache, so the tests need no syncs.
    pub fn start() -> Self {
        Self::with_options("-c fsync=off -c shared_buffers=16MB")
    }

    /// Starts a server with these command-line options.
    pub fn with_options(options: &str) -> Self {
        Self::create(options, "initdb", &["-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale"])
    }

    /// Starts a streaming standby.
    pub fn standby(&self) -> Self {
        Self::create(&self.options, "pg_basebackup", &["-d", &self.url(), "-R", "-c", "fast"])
    }

    /// Starts a server on the data directory that `tool` makes.
    fn create(options: &str, tool: &str, arguments: &[&str]) -> Self {
        let mut server = Self {
            directory: tempfile::tempdir().unwrap(),
            port: 0,
            options: options.to_owned(),
            pooler: None,
        };
        if server.directory.path().metadata().unwrap().uid() == 0 {
            chown(server.directory.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        server.run(tool, &[&["-D", "data", "--no-sync"], arguments].concat());
        // Another test may take the port first.
        let has_started = (0..5).any(|_| {
            server.port = free_port();
            server.launch()
        });
        assert!(has_started, "{}", server.log());
        server
    }

    /// Makes a standby the primary.
    pub fn promote(&self) {
        self.run("pg_ctl", &["promote", "-w", "-D", "data"]);
    }

    /// Sets whether commits wait for a standby.
    pub fn require_standby(&self, is_required: bool) {
        self.sql(&format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{}'",
            if is_required { "*" } else { "" }
        ));
        self.sql("SELECT pg_reload_conf()");
    }

    /// Copies the database with `pg_dump`.
    pub fn dump_into(&self, target: &Self, arguments: &[&str]) {
        self.run("pg_dump", &[&["-Fc", "-f", "dump", "-d", &self.url()], arguments].concat());
        self.run("pg_restore", &["-1", "-d", &target.url(), "dump"]);
    }

    /// Runs a statement with `psql`.
    pub fn sql(&self, statement: &str) {
        self.run("psql", &["-X", "-d", &self.url(), "-c", statement]);
    }

    fn run(&self, tool: &str, arguments: &[&str]) {
        let output = self.command(program(tool)).args(arguments).output();
        assert!(
            output.as_ref().is_ok_and(|it| it.status.success()),
            "{tool} failed; is PostgreSQL installed? {output:?}"
        );
    }

    /// The URL of its `postgres` database.
    pub fn url(&self) -> String {
        url(self.port)
    }

    /// Kills all its processes with SIGKILL.
    pub fn kill(&self) {
        let lock = self.directory.path().join("data/postmaster.pid");
        let Ok(text) = std::fs::read_to_string(&lock) else { return };
        let id = text.lines().next().unwrap_or_default();
        let script = r#"kill -STOP "$0"; pkill -KILL -P "$0"; kill -KILL "$0""#;
        Command::new("sh").args(["-c", script, id]).status().unwrap();
        // The server would take a process that nothing has reaped for a running one.
        std::fs::remove_file(lock).unwrap();
    }

    /// The port and the shared memory are free only once the killed processes have gone.
    pub fn restart(&self) {
        assert!((0..100).any(|_| self.launch()), "{}", self.log());
    }

    /// Starts PgBouncer in transaction mode with few server connections, and returns its URL.
    pub fn pooler(&mut self) -> String {
        let (port, server) = (free_port(), self.port);
        let settings = format!(
            "[databases]\npostgres = host=127.0.0.1 port={server} user=postgres\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 3\nignore_startup_parameters = extra_float_digits\n"
        );
        std::fs::write(self.directory.path().join("pooler.ini"), settings).unwrap();
        self.pooler = Some(
            self.command("/usr/sbin/pgbouncer".into())
                .arg("pooler.ini")
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        );
        url(port)
    }

    fn launch(&self) -> bool {
        let options = format!(
            "-c listen_addresses=127.0.0.1 -c unix_socket_directories= -p {} {}",
            self.port, self.options
        );
        let mut control = self.command(program("pg_ctl"));
        control
            .args(["start", "-w", "-D", "data", "-l", "log", "-o", &options])
            .output()
            .unwrap()
            .status
            .success()
    }

    fn command(&self, program: PathBuf) -> Command {
        let (mut command, owner) = (Command::new(program), self.directory.path().metadata().unwrap());
        command.current_dir(self.directory.path()).uid(owner.uid()).gid(owner.gid());
        command
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut pooler) = self.pooler.take() {
            let _ = pooler.kill().and_then(|()| pooler.wait());
        }
        let _ = self.command(program("pg_ctl")).args(["stop", "-D", "data", "-m", "immediate"]).output();
        if std::thread::panicking() {
            self.log().lines().rev().take(30).for_each(|line| eprintln!("{line}"));
        }
    }
}

/// The URL of the `postgres` database on a loopback port.
pub fn url(port: u16) -> String {
    format!("postgres://postgres@127.0.0.1:{port}/postgres")
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

/// The path of a PostgreSQL program: in `QUORATE_POSTGRES_BIN`, in Debian's newest version, or on `PATH`.
pub fn program(name: &str) -> PathBuf {
    let debian = || {
        Some(
            std::fs::read_dir("/usr/lib/postgresql")
                .ok()?
                .flatten()
                .map(|entry| entry.path())
                .max()?
                .join("bin"),
        )
    };
    std::env::var_os("QUORATE_POSTGRES_BIN").map(PathBuf::from).or_else(debian).unwrap_or_default().join(name)
}

const NOBODY: u32 = 65534;

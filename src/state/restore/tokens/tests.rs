use crate::acl::{
    AclCommand, AclLinks, AclRestoreReport, AclWrite, PolicySpec, TokenIds, TokenSpec,
};
use crate::restore::tests::steps;
use crate::{Command, Reply, RestoreOptions, Stamped, State};
use muster_model::{AclId, FormatLevel, Index, Secret, Timestamp};

const ROOT: u128 = 1;

struct AclCluster {
    state: State,
    log: Index,
    now: Timestamp,
    author: u128,
}

fn id(number: u128) -> AclId {
    AclId::from_u128(1_000 + number)
}

fn ids(number: u128) -> TokenIds {
    TokenIds {
        accessor: id(number),
        secret: Secret::new(&format!("secret-{number}")),
    }
}

impl AclCluster {
    fn open(founded: u64) -> AclCluster {
        let mut cluster = AclCluster {
            state: State::default(),
            log: 0,
            now: Timestamp::from_unix_nanos(founded * 1_000_000_000),
            author: ROOT,
        };
        cluster.apply(Command::RaiseFormat(FormatLevel::NEWEST));
        cluster
    }

    fn closed(founded: u64) -> AclCluster {
        let mut cluster = AclCluster::open(founded);
        cluster.change(AclCommand::Initialize(Some(ids(ROOT))));
        cluster
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.log += 1;
        let mut stamped = Stamped::new(self.now, command);
        stamped.optional.author = Some(id(self.author));

        let mut restarted = State::decode(&self.state.encode()).unwrap();
        restarted.apply(self.log, &stamped);
        let (reply, _) = self.state.apply(self.log, &stamped);

        self.state.check_invariants();
        assert_eq!(restarted, self.state);
        reply
    }

    fn change(&mut self, command: AclCommand) {
        assert_eq!(self.apply(Command::Acl(command)).settled(), Ok(true));
    }

    fn create(&mut self, token: u128, policies: &[u128]) {
        let links = AclLinks {
            policies: policies.iter().map(|it| id(*it).into()).collect(),
            ..AclLinks::default()
        };
        let spec = TokenSpec {
            links,
            ..TokenSpec::default()
        };
        let (ids, ttl) = (ids(token), None);
        self.change(AclCommand::CreateToken { ids, spec, ttl });
    }

    fn create_policy(&mut self, number: u128, name: &str, rules: &str) {
        let spec = PolicySpec {
            name: name.to_owned(),
            rules: rules.into(),
            ..PolicySpec::default()
        };
        self.change(AclCommand::SetPolicy(AclWrite::Create(id(number)), spec));
    }

    fn restore(&mut self, archive: &State, revives_tokens: bool) -> AclRestoreReport {
        let options = RestoreOptions {
            is_import: false,
            revives_tokens,
        };
        let steps = steps(options.id(self.log.into()), archive, 100_000);
        match steps
            .into_iter()
            .map(|step| self.apply(step))
            .collect::<Vec<_>>()
            .pop()
        {
            Some(Reply::Restored(report)) => *report,
            reply => {
                assert_eq!(reply, Some(Reply::Took(true)));
                AclRestoreReport::default()
            }
        }
    }

    fn tokens(&self) -> Vec<u128> {
        let exists = |it: &u128| self.state.acl().token_of(&ids(*it).secret).is_some();
        (1..9).filter(exists).collect()
    }
}

#[test]
fn a_deleted_token_returns_only_on_request() {
    let mut cluster = AclCluster::closed(10);
    cluster.create_policy(20, "app", "");
    cluster.create(2, &[]);
    cluster.create(3, &[]);
    let archive = cluster.state.clone();
    cluster.change(AclCommand::DeleteToken(id(2)));
    cluster.change(AclCommand::DeletePolicy(id(20)));

    let report = cluster.restore(&archive, false);
    assert_eq!(cluster.tokens(), [ROOT, 3]);
    assert_eq!(report.left_out_tokens.names, [id(2).to_string()]);
    assert_eq!(report.changed_policies.names, ["app"]);

    assert_eq!(cluster.restore(&archive, false).left_out_tokens.count, 1);
    let report = cluster.restore(&archive, true);
    assert_eq!(cluster.tokens(), [ROOT, 2, 3]);
    assert_eq!(report.changed_tokens.names, [id(2).to_string()]);
}

#[test]
fn the_operator_keeps_a_token_and_a_policy_that_the_archive_lacks() {
    let mut cluster = AclCluster::closed(10);
    cluster.create_policy(20, "admin", "");
    let archive = cluster.state.clone();

    cluster.change(AclCommand::DeletePolicy(id(20)));
    cluster.create_policy(21, "admin", r#"acl = "write""#);
    cluster.create(2, &[21]);
    cluster.change(AclCommand::DeleteToken(id(ROOT)));
    cluster.author = 2;
    cluster.restore(&archive, false);

    assert_eq!(cluster.tokens(), [2]);
    let policy = cluster.state.acl().policies().find(&id(21).into());
    assert_eq!(&*policy.unwrap().spec.rules, r#"acl = "write""#);
}

#[test]
fn an_archive_from_before_acls_does_not_reopen_the_bootstrap() {
    let mut cluster = AclCluster::open(10);
    let archive = cluster.state.clone();
    cluster.change(AclCommand::Initialize(Some(ids(ROOT))));

    for revives_tokens in [false, true] {
        cluster.restore(&archive, revives_tokens);
        assert!(cluster.state.acl().is_bootstrapped());
        assert_eq!(cluster.tokens(), [ROOT]);
    }
}

#[test]
fn a_standby_gets_the_tokens_of_each_later_archive_but_keeps_its_own_revocations() {
    let (mut source, mut standby) = (AclCluster::closed(10), AclCluster::closed(20));

    for (token, expected) in [(2, &[ROOT, 2][..]), (3, &[ROOT, 2, 3])] {
        source.create(token, &[]);
        standby.restore(&source.state, false);
        assert_eq!(standby.tokens(), expected);
    }

    standby.change(AclCommand::DeleteToken(id(3)));
    standby.restore(&source.state, false);
    assert_eq!(standby.tokens(), [ROOT, 2]);
}

//! A dev cluster in the web UI, with its faults.

use super::Target;
use super::cluster::{Action, Cluster};
use crate::ui::Addresses;
use async_trait::async_trait;
use std::io;
use synod_ui::{Backend, Fault, FaultInjector, FaultState, Member, Port, Stream};

async fn member_number(cluster: &Cluster, name: &str) -> Result<usize, String> {
    cluster.resolve(name.parse::<Target>()?).await.map_err(|error| error.to_string())
}

#[async_trait]
impl Backend for Cluster {
    fn title(&self) -> String {
        "dev".to_owned()
    }

    async fn members(&self) -> Vec<Member> {
        let members = self.show().await.into_iter().map(|info| Member {
            name: format!("dev-{}", info.number),
            has_metrics: true,
            command: Vec::new(),
            faults: Some(FaultState { process: info.state, is_cut: info.is_cut, slow_ms: info.slow_ms }),
        });
        members.collect()
    }

    async fn connect(&self, member: &str, port: Port) -> io::Result<Box<dyn Stream>> {
        let number = member_number(self, member).await.map_err(io::Error::other)?;
        let metrics = Some(self.health_address(number).to_string());
        Addresses { socket: self.socket(number), metrics }.connect(port).await
    }
}

#[async_trait]
impl FaultInjector for Cluster {
    async fn inject(&self, member: &str, fault: Fault) -> Result<(), String> {
        let action = match fault {
            Fault::Kill => Action::Kill,
            Fault::Start => Action::Start,
            Fault::Pause => Action::Pause,
            Fault::Resume => Action::Resume,
            Fault::Cut => Action::Cut,
            Fault::Heal => Action::Heal,
        };
        self.inject_fault(member_number(self, member).await?, action).await.map_err(|error| error.to_string())
    }
}

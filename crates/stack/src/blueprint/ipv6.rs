//! The attribute `Ipv6CidrBlocks` of VPCs and subnets, which changes after they are created.
//!
//! It is evaluated from the resources and properties that give them blocks. Whatever reads it therefore depends on those,
//! and a change set sees that it will change.

use serde_json::{Value, json};

use super::evaluate::{Evaluator, string};

impl Evaluator<'_> {
    /// Returns the IPv6 blocks that the template gives to the resource `id`, or `None` if it gives none.
    pub(super) fn ipv6_blocks(&mut self, id: &str) -> Result<Option<Value>, String> {
        let (template, reference, mut blocks) = (self.template, json!({"Ref": id}), Vec::new());
        for (name, entry) in template.section("Resources") {
            self.spend(1)?;
            let properties = &entry["Properties"];
            let names = |property: &str| {
                let attribute = &properties[property]["Fn::GetAtt"];
                properties[property] == reference
                    || attribute[0] == id
                    || *attribute == format!("{id}.{property}")
            };
            let source = match entry["Type"].as_str() {
                Some("AWS::EC2::VPCCidrBlock") if names("VpcId") => "AmazonProvidedIpv6CidrBlock",
                Some("AWS::EC2::SubnetCidrBlock") if names("SubnetId") => "Ipv6CidrBlock",
                Some("AWS::EC2::Subnet") if name == id => "Ipv6CidrBlock",
                _ => continue,
            };
            if let Some(condition) = entry.get("Condition")
                && !self.condition(&string("Condition", condition)?)?
            {
                continue;
            }
            let value = self.value(&properties[source])?;
            if value == true || value == "true" {
                blocks.push(self.resource(name, Some("Ipv6CidrBlock"))?);
            } else if source == "Ipv6CidrBlock" && !value.is_null() {
                self.used.insert((name.clone(), None));
                blocks.push(value);
            }
        }
        Ok((!blocks.is_empty()).then_some(Value::Array(blocks)))
    }
}

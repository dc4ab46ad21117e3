resources: [objects.yaml]
components: [../synod]
configMapGenerator: [{name: settings, literals: [A=1]}]
secretGenerator: [{name: keys, literals: [B=2]}]

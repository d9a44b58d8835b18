name: files
connector.class: LogTailSource
files: services/*.log
topic: log-lines
---
name: syslog
connector.class: SyslogSource
syslog.port: 5514
topic: syslog
key.converter: StringConverter
value.converter: JsonConverter
value.converter.schemas.enable: false
---
name: archive
connector.class: ObjectStoreSink
topics: logs
store.url: archive
format.class: Parquet
rotate.schedule.interval.ms: 2000
key.converter: StringConverter
value.converter: JsonConverter
value.converter.schemas.enable: false

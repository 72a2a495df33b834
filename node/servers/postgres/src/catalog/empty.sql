-- The tables of pg_catalog for what Raftduck does not have. views.rs describes the syntax.

CREATE VIEW pg_available_extensions (name name, default_version text, installed_version text, comment text) WHERE false;

CREATE VIEW pg_event_trigger OID 3466 (
    oid oid, evtname name, evtevent name, evtowner oid, evtfoid oid, evtenabled char, evttags _text
) WHERE false;

CREATE VIEW pg_extension OID 3079 (
    oid oid, extname name, extowner oid, extnamespace oid, extrelocatable bool, extversion text, extconfig _oid,
    extcondition _text
) WHERE false;

CREATE VIEW pg_foreign_server OID 1417 (
    oid oid, srvname name, srvowner oid, srvfdw oid, srvtype text, srvversion text, srvacl _text, srvoptions _text
) WHERE false;

CREATE VIEW pg_foreign_table OID 3118 (ftrelid oid, ftserver oid, ftoptions _text) WHERE false;

CREATE VIEW pg_inherits OID 2611 (inhrelid oid, inhparent oid, inhseqno int4, inhdetachpending bool) WHERE false;

CREATE VIEW pg_opclass OID 2616 (
    oid oid, opcmethod oid, opcname name, opcnamespace oid, opcowner oid, opcfamily oid, opcintype oid, opcdefault bool,
    opckeytype oid
) WHERE false;

CREATE VIEW pg_partitioned_table OID 3350 (
    partrelid oid, partstrat char, partnatts int2, partdefid oid, partattrs int2vector, partclass oidvector,
    partcollation oidvector, partexprs text
) WHERE false;

CREATE VIEW pg_publication OID 6104 (
    oid oid, pubname name, pubowner oid, puballtables bool, pubinsert bool, pubupdate bool, pubdelete bool,
    pubtruncate bool, pubviaroot bool
) WHERE false;

CREATE VIEW pg_publication_namespace OID 6237 (oid oid, pnpubid oid, pnnspid oid) WHERE false;

CREATE VIEW pg_publication_rel OID 6106 (
    oid oid, prpubid oid, prrelid oid, prqual text, prattrs int2vector
) WHERE false;

CREATE VIEW pg_range OID 3541 (
    rngtypid oid, rngsubtype oid, rngmultitypid oid, rngcollation oid, rngsubopc oid, rngcanonical regproc,
    rngsubdiff regproc
) WHERE false;

CREATE VIEW pg_rewrite OID 2618 (
    oid oid, rulename name, ev_class oid, ev_type char, ev_enabled char, is_instead bool, ev_qual text, ev_action text
) WHERE false;

CREATE VIEW pg_statistic_ext OID 3381 (
    oid oid, stxrelid oid, stxname name, stxnamespace oid, stxowner oid, stxstattarget int4, stxkeys int2vector,
    stxkind _text, stxexprs text
) WHERE false;

CREATE VIEW pg_trigger OID 2620 (
    oid oid, tgrelid oid, tgparentid oid, tgname name, tgfoid oid, tgtype int2, tgenabled char, tgisinternal bool,
    tgconstrrelid oid, tgconstrindid oid, tgconstraint oid, tgdeferrable bool, tginitdeferred bool, tgnargs int2,
    tgattr int2vector, tgargs bytea, tgqual text, tgoldtable name, tgnewtable name
) WHERE false;

CREATE VIEW pg_aggregate OID 2600 (aggfnoid oid, aggkind char) WHERE false;

CREATE VIEW pg_amop OID 2602 (oid oid, amopfamily oid) WHERE false;

CREATE VIEW pg_amproc OID 2603 (oid oid, amprocfamily oid) WHERE false;

CREATE VIEW pg_cast OID 2605 (
    oid oid, castsource oid, casttarget oid, castfunc oid, castcontext char, castmethod char
) WHERE false;

CREATE VIEW pg_conversion OID 2607 (oid oid, conname name, connamespace oid, conowner oid) WHERE false;

CREATE VIEW pg_foreign_data_wrapper OID 2328 (
    oid oid, fdwname name, fdwowner oid, fdwhandler oid, fdwvalidator oid, fdwacl _text, fdwoptions _text
) WHERE false;

CREATE VIEW pg_init_privs OID 3394 (
    objoid oid, classoid oid, objsubid int4, privtype char, initprivs _text
) WHERE false;

CREATE VIEW pg_largeobject_metadata OID 2995 (oid oid, lomowner oid, lomacl _text) WHERE false;

CREATE VIEW pg_operator OID 2617 (
    oid oid, oprname name, oprnamespace oid, oprowner oid, oprkind char, oprleft oid, oprright oid, oprresult oid,
    oprcode oid
) WHERE false;

CREATE VIEW pg_opfamily OID 2753 (oid oid, opfmethod oid, opfname name, opfnamespace oid, opfowner oid) WHERE false;

CREATE VIEW pg_seclabel OID 3596 (objoid oid, classoid oid, objsubid int4, provider text, label text) WHERE false;

CREATE VIEW pg_seclabels (objoid oid, classoid oid, objsubid int4, provider text, label text) WHERE false;

CREATE VIEW pg_shseclabel OID 3592 (objoid oid, classoid oid, provider text, label text) WHERE false;

CREATE VIEW pg_subscription OID 6100 (
    oid oid, subdbid oid, subname name, subowner oid, subenabled bool, subbinary bool, substream char,
    subtwophasestate char, subdisableonerr bool, subpasswordrequired bool, subrunasowner bool, subconninfo text,
    subslotname name, subsynccommit text, subpublications _text, suborigin text
) WHERE false;

CREATE VIEW pg_transform OID 3576 (oid oid, trftype oid, trflang oid, trffromsql oid, trftosql oid) WHERE false;

CREATE VIEW pg_ts_config OID 3602 (oid oid, cfgname name, cfgnamespace oid, cfgowner oid, cfgparser oid) WHERE false;

CREATE VIEW pg_ts_dict OID 3600 (
    oid oid, dictname name, dictnamespace oid, dictowner oid, dicttemplate oid, dictinitoption text
) WHERE false;

CREATE VIEW pg_ts_parser OID 3601 (
    oid oid, prsname name, prsnamespace oid, prsstart oid, prstoken oid, prsend oid, prsheadline oid, prslextype oid
) WHERE false;

CREATE VIEW pg_ts_template OID 3764 (
    oid oid, tmplname name, tmplnamespace oid, tmplinit oid, tmpllexize oid
) WHERE false;

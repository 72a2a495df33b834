package main

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	"google.golang.org/protobuf/encoding/protowire"
)

const (
	hosts          = 100
	scrapeInterval = 15 * time.Second
	// As Prometheus does, each shard sends its series in order, in requests of this many samples.
	shards         = 4
	requestSamples = 2000
)

var firstScrape = time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)

// step returns a series' next value. Its values have about the size given.
type step func(random *rand.Rand, size, last float64) float64

func zero(*rand.Rand, float64, float64) float64      { return 0 }
func constant(_ *rand.Rand, size, _ float64) float64 { return size }
func counter(random *rand.Rand, size, last float64) float64 {
	return max(last, size) + math.Floor(random.ExpFloat64()*size/1000)
}
func ticks(random *rand.Rand, size, last float64) float64 {
	return math.Round(max(last, size)*100+random.Float64()*500) / 100
}
func pages(random *rand.Rand, size, _ float64) float64 {
	return 4096 * math.Floor(size*(1+random.Float64()/20))
}
func level(random *rand.Rand, _, _ float64) float64 { return float64(random.IntN(50)) }
func duration(random *rand.Rand, size, _ float64) float64 {
	return math.Floor(size*(1+random.ExpFloat64())) / 1e9
}

// families are what node_exporter 1.5 reports of a small server, abridged: 432 series, of which 62 % are constant.
// Braces list alternatives.
var families = []struct {
	series string
	step   step
}{
	{"go_memstats_{alloc,heap_alloc,heap_idle,heap_inuse,heap_released,next_gc,stack_inuse}_bytes", pages},
	{"go_memstats_{buck_hash,gc,heap,mcache,mspan,other,stack}_sys_bytes", constant},
	{"go_memstats_{alloc_bytes,frees,mallocs}_total", counter},
	{"node_{context_switches,forks,intr}_total", counter},
	{"node_cpu_seconds_total cpu={0,1,2,3} mode={idle,iowait,softirq,system,user}", ticks},
	{"node_cpu_seconds_total cpu={0,1,2,3} mode={irq,nice,steal}", zero},
	{"node_cpu_guest_seconds_total cpu={0,1,2,3} mode={nice,user}", zero},
	{"node_disk_{read_bytes,reads_completed,writes_completed,writes_merged,written_bytes}_total device={sda,sdb}", counter},
	{"node_disk_{io_time,io_time_weighted,read_time,write_time}_seconds_total device={sda,sdb}", ticks},
	{"node_disk_{discarded_sectors,discards_completed,discards_merged,flush_requests,reads_merged}_total device={sda,sdb}", zero},
	{"node_filesystem_{avail_bytes,files_free,free_bytes} device=/dev/sda1 fstype=ext4 mountpoint={/,/var/lib}", pages},
	{"node_filesystem_{device_error,files,readonly,size_bytes} device=/dev/sda1 fstype=ext4 mountpoint={/,/var/lib}", constant},
	{"node_{filefd_allocated,load1,load15,load5,procs_running,sockstat_TCP_alloc,sockstat_TCP_inuse,sockstat_TCP_tw}", level},
	{"node_memory_{Active,Active_anon,Active_file,AnonPages,Buffers,Cached,Committed_AS,Dirty,Inactive,Inactive_anon," +
		"Inactive_file,KReclaimable,KernelStack,Mapped,MemAvailable,MemFree,PageTables,SReclaimable,SUnreclaim,Slab}_bytes", pages},
	{"node_memory_{CommitLimit,DirectMap1G,DirectMap2M,DirectMap4k,Hugepagesize,MemTotal,Percpu,Shmem,VmallocTotal}_bytes", constant},
	{"node_memory_{AnonHugePages,Bounce,FileHugePages,FilePmdMapped,Hugetlb,Mlocked,NFS_Unstable,ShmemHugePages," +
		"ShmemPmdMapped,SwapCached,SwapFree,SwapTotal,Unevictable,VmallocChunk,Writeback,WritebackTmp,Zswap,Zswapped}_bytes", zero},
	{"node_netstat_{IpExt_InOctets,IpExt_OutOctets,Tcp_ActiveOpens,Tcp_InSegs,Tcp_OutSegs,Tcp_PassiveOpens,Udp_InDatagrams}", counter},
	{"node_netstat_{Icmp,Icmp6}_{InErrors,InMsgs,OutMsgs}", constant},
	{"node_netstat_{Udp,Udp6,UdpLite}_{InErrors,NoPorts,RcvbufErrors,SndbufErrors}", zero},
	{"node_network_{receive,transmit}_{bytes,packets}_total device={eth0,eth1,lo}", counter},
	{"node_network_{receive,transmit}_{compressed,drop,errs,fifo,frame}_total device={eth0,eth1,lo}", zero},
	{"node_network_{address_assign_type,carrier,carrier_changes_total,device_id,dormant,flags,iface_id,iface_link," +
		"iface_link_mode,mtu_bytes,name_assign_type,net_dev_group,protocol_type,speed_bytes,transmit_queue_length,up} " +
		"device={eth0,eth1,lo}", constant},
	{"node_nf_conntrack_stat_{drop,early_drop,found,ignore,insert,insert_failed,invalid,search_restart}", zero},
	{"node_pressure_{cpu_waiting,io_stalled,io_waiting,memory_stalled,memory_waiting}_seconds_total", ticks},
	{"node_scrape_collector_duration_seconds collector=" + collectors, duration},
	{"node_scrape_collector_success collector=" + collectors, func(*rand.Rand, float64, float64) float64 { return 1 }},
	{"node_sockstat_{FRAG,FRAG6,RAW,RAW6,TCP6,UDP,UDP6,UDPLITE,UDPLITE6}_{inuse,memory}", zero},
	{"node_softnet_processed_total cpu={0,1,2,3}", counter},
	{"node_softnet_{dropped,times_squeezed}_total cpu={0,1,2,3}", zero},
	{"node_timex_{estimated_error,maxerror,offset,pps_jitter,pps_shift,tai_offset,tick}_seconds", constant},
	{"node_timex_pps_{calibration,error,jitter,stability_exceeded}_total", zero},
	{"node_uname_info domainname=(none) machine=x86_64 release=6.1.0-28-amd64 sysname=Linux", constant},
	{"node_vmstat_{pgfault,pgmajfault,pgpgin,pgpgout}", counter},
	{"node_vmstat_{oom_kill,pswpin,pswpout}", zero},
	{"process_{resident,virtual}_memory_bytes", pages},
	{"process_{max_fds,open_fds,start_time_seconds}", constant},
	{"promhttp_metric_handler_requests_total code=200", counter},
	{"promhttp_metric_handler_requests_total code={500,503}", zero},
}

const collectors = "{arp,bcache,bonding,btrfs,conntrack,cpu,cpufreq,diskstats,dmi,edac,entropy,fibrechannel,filefd," +
	"filesystem,hwmon,infiniband,ipvs,loadavg,mdadm,meminfo,netclass,netdev,netstat,nfs,nfsd,nvme,os,powersupplyclass," +
	"pressure,rapl,schedstat,selinux,sockstat,softnet,stat,tapestats,textfile,thermal_zone,time,timex,udp_queues,uname," +
	"vmstat,xfs,zfs}"

// expand returns all combinations of a pattern's alternatives.
func expand(pattern string) []string {
	before, rest, found := strings.Cut(pattern, "{")
	if !found {
		return []string{pattern}
	}
	alternatives, after, _ := strings.Cut(rest, "}")
	var all []string
	for alternative := range strings.SplitSeq(alternatives, ",") {
		all = append(all, expand(before+alternative+after)...)
	}
	return all
}

type label struct{ name, value string }

type series struct {
	name string
	// Sorted, and without the name.
	labels []label
	step   step
	// Each host is scraped at its own time within the interval.
	offset time.Duration
	// The sum of all values, by which answers are checked.
	sum float64
}

func (s *series) withName() []label { return append([]label{{"__name__", s.name}}, s.labels...) }

// fleet is the samples of all hosts. It is encoded beforehand, so that the client takes little CPU time from the servers.
type fleet struct {
	series   []series
	scrapes  int
	requests [shards][][]byte
}

func newFleet(samples int) *fleet {
	f := &fleet{}
	for host := range hosts {
		target := []label{{"instance", fmt.Sprintf("host-%03d.example.com:9100", host)}, {"job", "node"}}
		offset := scrapeInterval * time.Duration(host) / hosts
		for _, family := range families {
			for _, text := range expand(family.series) {
				words, labels := strings.Fields(text), slices.Clone(target)
				for _, word := range words[1:] {
					name, value, _ := strings.Cut(word, "=")
					labels = append(labels, label{name, value})
				}
				slices.SortFunc(labels, func(a, b label) int { return cmp.Compare(a.name, b.name) })
				f.series = append(f.series, series{name: words[0], labels: labels, step: family.step, offset: offset})
			}
		}
	}
	f.scrapes = max(1, (samples+len(f.series)-1)/len(f.series))
	_ = each(shards, func(shard int) error {
		f.requests[shard] = f.encode(shard)
		return nil
	})
	return f
}

func (f *fleet) samples() int { return f.scrapes * len(f.series) }

// period returns a time before the first sample, and one after the last.
func (f *fleet) period() (start, end time.Time) {
	return firstScrape.Add(-time.Second), firstScrape.Add(time.Duration(f.scrapes) * scrapeInterval)
}

// encode returns a shard's requests, in version 1 of remote write.
func (f *fleet) encode(shard int) (requests [][]byte) {
	type source struct {
		*series
		encodedLabels []byte
		size, last    float64
	}
	random := rand.New(rand.NewPCG(1, uint64(shard)))
	var sources []source
	for place := shard; place < len(f.series); place += shards {
		one := source{series: &f.series[place], size: math.Floor(math.Pow(10, 3+3*random.Float64()))}
		for _, label := range one.withName() {
			one.encodedLabels = appendField(one.encodedLabels, 1, label.encode(1))
		}
		sources = append(sources, one)
	}
	var request, encoded, sample []byte
	for number, count := 0, f.scrapes*len(sources); number < count; number++ {
		one := &sources[number%len(sources)]
		one.last = one.step(random, one.size, one.last)
		one.sum += one.last
		at := firstScrape.Add(time.Duration(number/len(sources))*scrapeInterval + one.offset)
		sample = protowire.AppendFixed64(protowire.AppendTag(sample[:0], 1, protowire.Fixed64Type), math.Float64bits(one.last))
		sample = appendNumber(sample, 2, at.UnixMilli())
		encoded = appendField(append(encoded[:0], one.encodedLabels...), 2, sample)
		request = appendField(request, 1, encoded)
		if (number+1)%requestSamples == 0 || number+1 == count {
			requests, request = append(requests, slices.Clone(snappy.Encode(nil, request))), request[:0]
		}
	}
	return requests
}

// encode returns the name and the value as two fields of protobuf, of which the first has this number.
func (l label) encode(first protowire.Number) []byte {
	return appendField(appendField(nil, first, []byte(l.name)), first+1, []byte(l.value))
}

func appendField(message []byte, number protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(message, number, protowire.BytesType), content)
}

func appendNumber(message []byte, number protowire.Number, value int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(message, number, protowire.VarintType), uint64(value))
}

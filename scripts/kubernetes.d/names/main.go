// Command names is the name server of the test's Kubernetes. It answers SERVICE.NAMESPACE.svc.cluster.local with the
// addresses of the service's ready pods. So the nodes need no proxy for services.
//
//	names ADDRESS KUBECONFIG
package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/miekg/dns"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	discovery "k8s.io/client-go/kubernetes/typed/discovery/v1"
	"k8s.io/client-go/tools/clientcmd"
)

const askTimeout = 3 * time.Second

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "names: want ADDRESS KUBECONFIG")
		os.Exit(2)
	}
	fmt.Fprintln(os.Stderr, "names:", serve(os.Args[1], os.Args[2]))
	os.Exit(1)
}

func serve(address, kubeconfig string) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	config.QPS = -1
	api, err := discovery.NewForConfig(config)
	if err != nil {
		return err
	}
	return dns.ListenAndServe(address, "udp", dns.HandlerFunc(func(w dns.ResponseWriter, asked *dns.Msg) {
		reply := new(dns.Msg).SetReply(asked)
		reply.Authoritative = true
		reply.Answer, reply.Rcode = answer(api, asked.Question[0]) // the server refuses a message without one question
		_ = w.WriteMsg(reply)                                      // the program asks again
	}))
}

func answer(api discovery.DiscoveryV1Interface, q dns.Question) (records []dns.RR, code int) {
	name, ok := strings.CutSuffix(q.Name, ".svc.cluster.local.")
	labels := strings.Split(name, ".")
	if !ok || len(labels) != 2 {
		return nil, dns.RcodeNameError
	}
	if q.Qtype != dns.TypeA {
		return nil, dns.RcodeSuccess
	}
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	slices, err := api.EndpointSlices(labels[1]).List(ctx, meta.ListOptions{LabelSelector: "kubernetes.io/service-name=" + labels[0]})
	if err != nil {
		return nil, dns.RcodeServerFailure
	}
	for _, slice := range slices.Items {
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready == nil || *e.Conditions.Ready {
				records = append(records, &dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(e.Addresses[0])})
			}
		}
	}
	if len(records) == 0 {
		return nil, dns.RcodeNameError
	}
	return records, dns.RcodeSuccess
}
